-- name: end_session
UPDATE callboard_sessions SET ended_ms = ?, ended_reason = ? WHERE session = ?

-- name: lock_session
SELECT counter, node FROM callboard_sessions WHERE session = ? AND ended_ms IS NULL {lock}

-- name: drop_pools
DELETE FROM callboard_pools WHERE session = ?

-- name: drop_held
DELETE FROM callboard_held WHERE session = ?

-- name: live_of_node
SELECT session, boot_id, host, pid, ttl_s FROM callboard_sessions WHERE node = ? AND ended_ms IS NULL {lock own}

-- name: open_session
INSERT INTO callboard_sessions (node, boot_id, host, pid, version, socket, started_ms, counter, ttl_s, opened_ms,
    known)
VALUES (?, ?, ?, ?, ?, ?, ?, 0, ?, ?, ?) RETURNING session

-- name: reopen_session
UPDATE callboard_sessions
SET host = ?, pid = ?, version = ?, socket = ?, started_ms = ?, ttl_s = ?, known = ?, counter = counter + 1
WHERE session = ?

-- name: beat
UPDATE callboard_sessions SET counter = counter + 1 WHERE session = ? AND ended_ms IS NULL RETURNING node

-- name: pools_of
SELECT pool, queues, slots, capacity FROM callboard_pools WHERE session = ? ORDER BY position

-- name: slots_of
SELECT slots FROM callboard_pools WHERE session = ?

-- name: put_pool
INSERT INTO callboard_pools (session, pool, position, queues, slots, capacity) VALUES (?, ?, ?, ?, ?, ?)

-- name: know_queue
INSERT INTO callboard_queues (queue) VALUES (?) ON CONFLICT DO NOTHING

-- Raw entries, decoded by core/execution/slots.py.
-- name: desired_of
SELECT id, data FROM callboard_notes
WHERE kind = 'desired' AND id IN ('*', '/held', (SELECT node FROM callboard_sessions WHERE session = ?))

-- name: draining
SELECT 1 FROM callboard_notes WHERE kind = 'draining' AND id = (SELECT node FROM callboard_sessions WHERE session = ?)

-- name: cancels
SELECT p.id, p.jobs, h.first, h.epoch, h.hand FROM callboard_hands h {by callboard_hands_session} {part taken_joins}
WHERE h.session = ? AND h.plain = 0 AND (l.flags & 1) <> 0

-- name: held_rows
SELECT coalesce(sum(CASE WHEN taken_ms IS NULL THEN till - first END), 0),
    coalesce(sum(CASE WHEN taken_ms IS NOT NULL THEN till - first END), 0)
FROM callboard_hands {by callboard_hands_session} WHERE session = ?

-- The ranges with fewer than ?3 bytes before them, which always includes the first. A row is rechecked after a lock
-- wait, so the conditions on its state are repeated in the locking query.
-- name: assigned_jobs
SELECT {part taken}, {part body_bytes} FROM (
    SELECT pack, first, till, queue, epoch, hand FROM callboard_hands {by callboard_hands_session}
    WHERE session = ?1 AND taken_ms IS NULL AND queue {texts ?2}
        AND hand <= (SELECT max(hand) FROM {part placed} WHERE ahead < ?3)
    ORDER BY pack + 0, till {lock}) AS h
{part taken_joins}

-- name: running_tokens
SELECT queue, pack, first, till, epoch, hand FROM callboard_hands {by callboard_hands_session}
WHERE session = ? AND taken_ms IS NOT NULL

-- name: take
UPDATE callboard_hands {by callboard_hands_pack} SET taken_ms = ?3 WHERE {part ranges}

-- name: mark
UPDATE callboard_hands {by callboard_hands_pack} SET started_ms = ?3 WHERE {part ranges} AND started_ms IS NULL
