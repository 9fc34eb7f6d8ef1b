-- Runs after a commit. The leader sees any commit before its own check, and any later committer sees that it waits.
-- name: wake
WITH woken AS (
    UPDATE callboard_bell SET waiting = 0
    WHERE one = 1 AND waiting = 1 AND (
        EXISTS (
            SELECT 1 FROM callboard_queues q WHERE q.queue = ANY (?1::text[]) AND q.idle = 1 AND q.paused = 0)
        OR (?2::bigint = 1 AND EXISTS (
            SELECT 1 FROM callboard_counts c JOIN callboard_queues q ON q.queue = c.queue
            WHERE q.paused = 0 GROUP BY c.queue HAVING sum(c.ready) > 0)))
    RETURNING 1),
busy AS (
    UPDATE callboard_queues SET idle = 0
    WHERE queue = ANY (?1::text[]) AND idle = 1 AND EXISTS (SELECT 1 FROM woken))
SELECT pg_notify(?3::text, ?4::text) FROM woken

-- name: missed
UPDATE callboard_queues q SET idle = 0
WHERE q.idle = 1 AND q.paused = 0 AND (SELECT min(w.place) FROM callboard_waits w WHERE w.line = q.queue) IS NOT NULL
RETURNING q.queue

-- For clients that can't LISTEN: a value per topic that changes whenever the topic would be notified.
-- name: watch
WITH held AS (
    SELECT session, hand, pack * 4096 + first AS ref, taken_ms,
        coalesce(CASE WHEN plain = 0 THEN (
            SELECT l.flags & 1 FROM callboard_lives l WHERE l.pack = h.pack AND l.place = h.first) END, 0) AS stops
    FROM callboard_hands h WHERE session = ANY (?2::bigint[]))
SELECT 'leader', concat_ws(' ', CASE WHEN b.waiting = 0 THEN b.xmin::text END,
    (SELECT min(place) FROM callboard_waits WHERE line = '/later'))
FROM callboard_bell b WHERE b.one = 1
UNION ALL SELECT 'nodes', concat_ws(' ',
    (SELECT sum(hashtext(queue)::bigint) FROM callboard_queues WHERE paused = 1),
    (SELECT sum(version) FROM callboard_notes WHERE kind IN ('desired', 'draining')),
    (SELECT sum(ref) FROM held WHERE stops = 1))
UNION ALL SELECT 'session-' || session, concat_ws(' ', max(hand), sum(stops), count(*)) FROM held
    WHERE taken_ms IS NULL OR stops = 1 GROUP BY session
UNION ALL SELECT 'job-' || CASE WHEN p.jobs > 1 THEN {part counted_id} ELSE p.id END, max(p.pack)::text
    FROM {part by_ids} {beside callboard_packs p pack = j.pack} {within callboard_ends e j.pack}
    WHERE e.pack IS NOT NULL GROUP BY 1

-- name: send
SELECT pg_notify(?1::text, t.topic) FROM unnest(?2::text[]) AS t (topic)

-- For a process that informs the leader of epoch ?3 itself. A later leader either gets this, or begins after the commit.
-- name: send_to_successor
SELECT pg_notify(?1::text, ?2::text) FROM callboard_store WHERE one = 1 AND (epoch <> ?3::bigint OR owner <> ?4::text)

-- The same after `changes.complete_held`, if one of its jobs is in the change feed. Other processes pass an epoch of 0.
-- name: send_for_ended
SELECT 'flows', pg_notify(?1::text, ?2::text) FROM callboard_store
WHERE one = 1 AND CASE WHEN epoch <> ?3::bigint OR owner <> ?4::text THEN EXISTS (
    SELECT 1 FROM callboard_packs WHERE pack = ANY (?5::bigint[]) AND (gate IS NOT NULL OR strpos(id, '~') > 0) IS TRUE) END
