-- name: insert
INSERT IGNORE INTO callboard_packs (at, queue, name, priority, due_ms, pushed_ms, expires_ms, gate, options, id,
    unique_key, bodies, jobs)
VALUES ?

-- An INSERT of a list of rows reserves all their numbers at once, so its rows come first here.
-- name: last_inserted
SELECT id, pack FROM callboard_packs {by PRIMARY} WHERE pack >= last_insert_id() ORDER BY pack LIMIT ?

-- name: lock_queues
SELECT queue FROM callboard_queues {by PRIMARY} WHERE queue {texts ?} AND {part no_scan paused} ORDER BY queue {lock}

-- The same for another connection's INSERT.
-- name: inserted_from
SELECT id, pack FROM callboard_packs {by PRIMARY} WHERE pack >= ? ORDER BY pack LIMIT ?

-- name: free_reservations
SELECT unique_key FROM callboard_keys {by PRIMARY} WHERE unique_key {texts ?} AND {part no_scan length(id)} {lock skip}

-- name: lock_reservations
SELECT id FROM callboard_keys {by PRIMARY} WHERE unique_key {texts ?} AND {part no_scan length(id)} FOR UPDATE

-- MySQL locks a row that is newer than the snapshot anyway.
-- name: lock_newer_reservations
SELECT id FROM callboard_keys {by PRIMARY} WHERE unique_key {texts ?} AND {part no_scan length(id)} FOR UPDATE

-- name: snapshot_isolation
SELECT 1 FROM DUAL WHERE FALSE
