-- name: live_jobs
SELECT coalesce(sum(`delayed` + ready + assigned + running), 0), coalesce(sum(`delayed` + ready), 0),
    (SELECT max_depth FROM callboard_queues WHERE queue = ?1)
FROM callboard_counts WHERE queue = ?1

-- name: lock_queues
SELECT queue FROM callboard_queues {by PRIMARY} WHERE queue {texts ?} ORDER BY queue FOR UPDATE

-- IGNORE is meant for duplicate ids. The caller has checked for the other errors that it would hide.
-- name: insert
INSERT IGNORE INTO callboard_packs (at, queue, name, priority, due_ms, pushed_ms, expires_ms, gate, options, id,
    unique_key, bodies, jobs)
VALUES ?
RETURNING id, pack

-- Locks the row first. INSERT IGNORE alone would take a shared lock on a held key and deadlock with another taker.
-- name: take_key
SELECT 1 FROM callboard_keys {by PRIMARY} WHERE unique_key = ?1 FOR UPDATE;
DELETE FROM callboard_keys WHERE unique_key = ?1 AND until_ms <= ?4;
INSERT IGNORE INTO callboard_keys (unique_key, id, until_ms) VALUES (?1, ?2, ?3)

-- Does not lock first, because at REPEATABLE READ that takes a gap lock around a free key.
-- name: take_key_within
INSERT IGNORE INTO callboard_keys (unique_key, id, until_ms) VALUES (?1, ?2, ?3)

-- name: key_holder
SELECT id FROM callboard_keys WHERE unique_key = ? LOCK IN SHARE MODE

-- See reservations.py.
-- name: reservations
SELECT unique_key FROM callboard_keys {by PRIMARY} WHERE unique_key {texts ?}

-- name: free_reservations
SELECT unique_key FROM callboard_keys {by PRIMARY} WHERE unique_key {texts ?} {lock skip}

-- name: reserve
INSERT INTO callboard_keys (unique_key, id, until_ms) VALUES (?1, '', ?2) ON DUPLICATE KEY UPDATE until_ms = ?2

-- name: lock_reservations
SELECT id FROM callboard_keys {by PRIMARY} WHERE unique_key {texts ?} FOR UPDATE

-- With this setting, MariaDB would refuse to lock a row that is newer than the caller's snapshot.
-- name: lock_newer_reservations
SET STATEMENT innodb_snapshot_isolation = OFF FOR
SELECT id FROM callboard_keys {by PRIMARY} WHERE unique_key {texts ?} FOR UPDATE

-- name: snapshot_isolation
SHOW VARIABLES LIKE 'innodb_snapshot_isolation'
