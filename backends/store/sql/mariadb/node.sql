-- name: beat
UPDATE callboard_sessions {by PRIMARY} SET counter = counter + 1 WHERE session = ?1 AND ended_ms IS NULL;
SELECT node FROM callboard_sessions WHERE session = ?1 AND ended_ms IS NULL

-- Does not lock an existing row. INSERT IGNORE alone would take a shared lock, and a later update could deadlock.
-- name: know_queue
INSERT IGNORE INTO callboard_queues (queue)
SELECT ?1 FROM dual WHERE NOT EXISTS (SELECT 1 FROM callboard_queues WHERE queue = ?1)

-- name: live_of_node
SELECT session, boot_id, host, pid, ttl_s FROM callboard_sessions WHERE live_node = ? FOR UPDATE

-- A row is rechecked after a lock wait, so the conditions on its state are repeated in the locking query.
-- name: assigned_jobs
SELECT {part taken}, {part body_bytes} FROM (
    SELECT own.pack, own.first, own.till, own.queue, own.epoch, own.hand FROM {part placed}
    STRAIGHT_JOIN callboard_hands own {by PRIMARY} ON own.pack = placed.pack AND own.till = placed.till
    WHERE placed.ahead < ?3 AND own.hand = placed.hand AND own.taken_ms IS NULL
    ORDER BY placed.pack, placed.till {part all} {lock}) AS h
{part taken_joins}
