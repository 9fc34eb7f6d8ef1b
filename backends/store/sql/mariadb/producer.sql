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
