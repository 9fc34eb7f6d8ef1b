-- name: heard
UPDATE callboard_sessions SET heard_ms = ? WHERE session = ? AND ended_ms IS NULL

-- name: clear
UPDATE callboard_queues SET standing = NULL WHERE standing IS NOT NULL AND coalesce(queue {texts ?}, 0) = 0

-- name: leave
UPDATE callboard_queues FORCE INDEX (PRIMARY) SET standing = ?1 WHERE queue = ?2 AND NOT standing <=> ?1

-- What somebody holds is left out: so a push waits for nobody, and the leader does the rest.
-- name: lock
SELECT s.node, s.ttl_s, s.heard_ms FROM callboard_sessions s FORCE INDEX (PRIMARY)
WHERE s.session = ?2 AND s.ended_ms IS NULL AND EXISTS (
    SELECT 1 FROM callboard_store t STRAIGHT_JOIN callboard_queues q FORCE INDEX (PRIMARY)
    WHERE t.one = 1 AND t.epoch = ?1 AND q.queue = ?3 AND q.paused = 0 LOCK IN SHARE MODE SKIP LOCKED)
FOR UPDATE SKIP LOCKED

-- Nothing, where the leader does not wait, the node drains or runs a job alone, or some job would be overtaken.
-- name: room
SELECT p.queues, p.capacity, (
    SELECT json_objectagg(h.queue, h.held) FROM (
        SELECT queue, CAST(sum(held) AS SIGNED) AS held FROM callboard_held WHERE session = ?1 GROUP BY queue) AS h)
FROM callboard_pools p
WHERE p.session = ?1 AND p.pool = ?2
    AND EXISTS (SELECT 1 FROM callboard_bell WHERE one = 1 AND waiting = 1)
    AND NOT EXISTS (
        SELECT 1 FROM callboard_sessions s JOIN callboard_notes d ON d.kind = 'draining' AND d.id = s.node
        WHERE s.session = ?1)
    AND NOT EXISTS (
        SELECT 1 FROM callboard_jobs j {by callboard_jobs_alone}
        WHERE j.session = ?1 AND j.state IN (2, 3) AND j.losses >= 2)
    AND NOT EXISTS (
        SELECT 1 FROM callboard_jobs j {by callboard_jobs_ready}
        WHERE j.queue = ?3 AND j.state = 1 AND j.losses < 2)
    AND NOT EXISTS (
        SELECT 1 FROM callboard_jobs j {by callboard_jobs_isolated} JOIN callboard_queues q ON q.queue = j.queue
        WHERE j.state = 1 AND j.losses >= 2 AND q.paused = 0)

-- Tokens are drawn in the order of commits. What is marked with its token was given by its push.
-- name: give
UPDATE callboard_tokens SET seq = last_insert_id(seq) + 1 WHERE one = 1;
UPDATE callboard_jobs FORCE INDEX (callboard_jobs_id)
SET state = 3, session = ?1, epoch = ?2, seq = last_insert_id() + 1, given = last_insert_id() + 1, node = ?3,
    assigned_ms = ?4, taken_ms = ?4
WHERE id = ?5

-- name: given
SELECT n, id, name, queue, body, attempts, losses, step, max_attempts, timeout_s, backoff, error, has_failed_hook,
    pushed_ms, doubts, once, result_ttl_ms, unique_key, unique_until, due_ms, epoch, seq
FROM callboard_jobs {by callboard_jobs_held}
WHERE session = ?1 AND state IN (2, 3) AND state = 3 AND given = seq AND seq > ?2 ORDER BY seq

-- name: last_token
SELECT seq FROM callboard_tokens WHERE one = 1
