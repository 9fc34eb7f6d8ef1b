-- name: heard
UPDATE callboard_sessions SET heard_ms = ? WHERE session = ? AND ended_ms IS NULL

-- name: clear
UPDATE callboard_queues SET standing = NULL WHERE standing IS NOT NULL AND queue <> ALL (?1::text[])

-- name: leave
UPDATE callboard_queues q SET standing = t.standing
FROM unnest(?1::text[], ?2::text[]) AS t (standing, queue)
WHERE q.queue = t.queue AND q.standing IS DISTINCT FROM t.standing

-- In the order of an assign. What somebody holds is left out: so a push waits for nobody, and the leader does the rest.
-- name: lock
SELECT s.node, s.ttl_s, s.heard_ms
FROM callboard_store t, callboard_sessions s, callboard_queues q
WHERE t.one = 1 AND t.epoch = ?1::bigint AND s.session = ?2::bigint AND s.ended_ms IS NULL
    AND q.queue = ?3::text AND q.paused = 0
FOR SHARE OF t SKIP LOCKED FOR NO KEY UPDATE OF s SKIP LOCKED FOR KEY SHARE OF q SKIP LOCKED

-- Nothing, where the leader does not wait, the node drains or runs a job alone, or some job would be overtaken.
-- name: room
SELECT p.queues, p.capacity, (
    SELECT json_object_agg(h.queue, h.held)::text FROM (
        SELECT queue, sum(held) AS held FROM callboard_held WHERE session = ?1::bigint GROUP BY queue) AS h)
FROM callboard_pools p
WHERE p.session = ?1::bigint AND p.pool = ?2::text
    AND EXISTS (SELECT 1 FROM callboard_bell WHERE one = 1 AND waiting = 1)
    AND NOT EXISTS (
        SELECT 1 FROM callboard_sessions s JOIN callboard_notes d ON d.kind = 'draining' AND d.id = s.node
        WHERE s.session = ?1::bigint)
    AND NOT EXISTS (SELECT 1 FROM callboard_jobs WHERE session = ?1::bigint AND state IN (2, 3) AND losses >= 2)
    AND NOT EXISTS (SELECT 1 FROM callboard_jobs WHERE queue = ?3::text AND state = 1 AND losses < 2)
    AND NOT EXISTS (
        SELECT 1 FROM callboard_jobs j JOIN callboard_queues q ON q.queue = j.queue
        WHERE j.state = 1 AND j.losses >= 2 AND q.paused = 0)

-- name: give
UPDATE callboard_jobs
SET state = 3, session = ?1, epoch = ?2, seq = nextval('callboard_tokens'), node = ?3, assigned_ms = ?4, taken_ms = ?4
WHERE id = ?5

-- Run after the commit: what a node hears is there.
-- name: tell
SELECT n, epoch, seq, pg_notify(?1::text, concat(?2::text, n, ' ', epoch, ' ', seq, ' ', ?3::text))
FROM callboard_jobs WHERE id = ?4 AND state = 3
