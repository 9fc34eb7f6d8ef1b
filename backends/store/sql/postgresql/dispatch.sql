-- name: heartbeat
UPDATE callboard_sessions SET heard_ms = ? WHERE session = ? AND ended_ms IS NULL

-- name: clear
UPDATE callboard_queues SET standing = NULL WHERE standing IS NOT NULL AND queue <> ALL (?1::text[])

-- name: set_rules
UPDATE callboard_queues q SET standing = t.standing
FROM unnest(?1::text[], ?2::text[]) AS t (standing, queue)
WHERE q.queue = t.queue AND q.standing IS DISTINCT FROM t.standing

-- Uses the lock order of `assign`. Skips locked rows, so a push never waits. The leader then assigns the job.
-- name: lock
SELECT s.ttl_s, s.heard_ms
FROM callboard_store t, callboard_sessions s, callboard_queues q
WHERE t.one = 1 AND t.epoch = ?1::bigint AND s.session = ?2::bigint AND s.ended_ms IS NULL
    AND q.queue = ?3::text AND q.paused = 0
FOR SHARE OF t SKIP LOCKED FOR NO KEY UPDATE OF s SKIP LOCKED FOR KEY SHARE OF q SKIP LOCKED

-- Returns no row if the leader is active, the node is draining or has an isolated job, or a job would be overtaken.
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
    AND NOT EXISTS (SELECT 1 FROM callboard_hands WHERE session = ?1::bigint AND alone = 1)
    AND (SELECT min(place) FROM callboard_waits WHERE line = ?3::text) IS NULL
    AND NOT EXISTS (
        SELECT 1 FROM callboard_waits w {beside callboard_queues q queue = substr(w.line, length('/alone ') + 1)}
        WHERE w.line >= '/alone ' AND w.line < '/alone!' AND q.paused = 0)

-- name: assign
INSERT INTO callboard_hands (hand, session, queue, pool, epoch, assigned_ms, taken_ms, pack, plain, first, till, alone)
VALUES (nextval('callboard_hands_n'), ?1, ?2, ?3, ?4, ?5, ?5, ?6, ?7, 0, 1, 0)

-- Runs after the commit, so the job exists when its node is notified. The channel is empty for this process's own pool.
-- name: notify
SELECT pack, epoch, hand,
    CASE WHEN ?1::text <> '' THEN pg_notify(
        {part session_channel ?1 ?5::bigint}, concat(?2::text, pack, ' ', epoch, ' ', hand, ' ', ?3::text)) END
FROM callboard_hands WHERE pack = ?4 AND (session = ?5 AND taken_ms IS NOT NULL) IS TRUE
