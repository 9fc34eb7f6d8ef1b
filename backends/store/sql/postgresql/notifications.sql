-- Runs after a commit. The leader sees any commit before its own check, and any later committer sees that it waits.
-- A free slot ends the wait only for a queue without dispatch rules. Those show a leader that listens, and that can go on
-- waiting after its round. Under a backlog, each job would otherwise rewrite the row twice.
-- name: wake
WITH woken AS (
    UPDATE callboard_bell SET waiting = 0
    WHERE one = 1 AND waiting = 1 AND (
        EXISTS (
            SELECT 1 FROM callboard_queues q WHERE q.queue = ANY (?1::text[]) AND q.idle = 1 AND q.paused = 0)
        OR (?2::bigint = 1 AND (
            EXISTS (SELECT 1 FROM callboard_queues q WHERE CASE
                WHEN q.idle = 0 AND q.paused = 0 AND NOT {part has_rules} THEN {part ready_count} > 0 END)
            OR {part any_isolated})))
    RETURNING 1),
busy AS (
    UPDATE callboard_queues SET idle = 0
    WHERE queue = ANY (?1::text[]) AND idle = 1 AND EXISTS (SELECT 1 FROM woken))
SELECT pg_notify({part leader_channel ?3}, ?4::text)
WHERE EXISTS (SELECT 1 FROM woken) OR (?2::bigint = 1
    AND EXISTS (SELECT 1 FROM callboard_queues q WHERE q.idle = 0 AND q.paused = 0 AND {part has_rules})
    AND {part leader_waits})

-- As `wake` for the single jobs with the ids ?1, but it writes nothing: the leader goes on waiting. Returns `Arrival`s.
-- The payload is the sender ?3, and what `encode_arrival` in payloads.py returns.
-- name: announce
SELECT line, first_rank, last_rank, pg_notify({part leader_channel ?2},
    concat(?3::text, ' ', replace(line, ':', '|'), ' ', first_rank, ' ', last_rank, ':leader')) IS NULL
FROM (
    SELECT w.line, min(w.place) AS first_rank, max(w.place) AS last_rank
    FROM {each texts ?1} {beside callboard_packs p id = t.value} {beside callboard_waits w pack = p.pack}
    WHERE {part leader_waits} AND (SELECT idle = 1 AND paused = 0 FROM callboard_queues WHERE queue = w.line)
    GROUP BY w.line) AS arrived

-- The `Arrival`s whose pushes may have come too early to see that the leader waits.
-- name: missed_arrivals
SELECT q.queue, w.place, (SELECT max(place) FROM callboard_waits WHERE line = q.queue) FROM callboard_queues q
CROSS JOIN LATERAL (SELECT place FROM callboard_waits WHERE line = q.queue ORDER BY place LIMIT 1) AS w
WHERE q.idle = 1 AND q.paused = 0

-- name: missed
UPDATE callboard_queues q SET idle = 0
WHERE q.idle = 1 AND q.paused = 0 AND (SELECT min(w.place) FROM callboard_waits w WHERE w.line = q.queue) IS NOT NULL
RETURNING q.queue

-- For clients that can't LISTEN: a value per topic that changes whenever the topic would be notified. See channels.py.
-- A single job's push does not end the leader's wait, so the queues that it saw empty are read too.
-- name: watch_leader
SELECT 'leader', concat_ws(' ', CASE WHEN b.waiting = 0 THEN b.xmin::text END, (
    SELECT sum((SELECT w.place + w.pack FROM callboard_waits w WHERE w.line = q.queue ORDER BY w.place, w.pack LIMIT 1))
    FROM callboard_queues q WHERE q.idle = 1 AND q.paused = 0))
FROM callboard_bell b WHERE b.one = 1
UNION ALL SELECT 'due', concat_ws(' ', (SELECT min(place) FROM callboard_waits WHERE line = '/later'),
    (SELECT min(place) FROM callboard_notes WHERE kind = 'expires' AND line = ''))
UNION ALL SELECT 'flows', concat_ws(' ',
    (SELECT sum(n) FROM (SELECT n FROM callboard_news ORDER BY n DESC LIMIT 64) AS newest),
    (SELECT sum(f.version) FROM unnest(ARRAY['wakes', 'saga']) AS k (kind), LATERAL (
        SELECT version FROM callboard_notes WHERE kind = k.kind AND line = '' ORDER BY place, id LIMIT 8) AS f))
UNION ALL SELECT 'hours', concat((SELECT sum(version) FROM callboard_notes WHERE kind = 'hours'))
UNION ALL SELECT 'runs', concat((SELECT max(place) FROM callboard_notes WHERE kind = 'runs' AND line = ''))

-- A recall is notified each second while its sender may be waiting.
-- name: watch_node
WITH held AS (
    SELECT session, hand, pack * 4096 + first AS ref, taken_ms,
        coalesce(CASE WHEN plain = 0 THEN (
            SELECT l.flags & 1 FROM callboard_lives l WHERE l.pack = h.pack AND l.place = h.first) END, 0) AS stops
    FROM callboard_hands h WHERE session = ANY (?2::bigint[]))
SELECT 'nodes', concat_ws(' ',
    (SELECT sum(hashtext(queue)::bigint) FROM callboard_queues WHERE paused = 1),
    (SELECT sum(version) FROM callboard_notes WHERE kind IN ('desired', 'draining')),
    (SELECT sum(ref) FROM held WHERE stops = 1))
UNION ALL SELECT 'session-' || session, concat_ws(' ', max(hand), sum(stops), count(*)) FROM held
    WHERE taken_ms IS NULL OR stops = 1 GROUP BY session
UNION ALL SELECT line, sum(version)::text FROM callboard_notes WHERE kind = 'request' AND line = ANY (?3::text[])
    GROUP BY line
UNION ALL SELECT 'recalls', concat_ws(' ', sum(version), least(max(place) + 10000, {part now_ms NULL}) / 1000)
    FROM callboard_notes WHERE kind = 'recall' HAVING count(*) > 0

-- name: watch_jobs
SELECT 'job-' || CASE WHEN p.jobs > 1 THEN {part counted_id} ELSE p.id END, max(p.pack)::text
FROM {part by_ids} {beside callboard_packs p pack = j.pack} {within callboard_ends e j.pack}
WHERE e.pack IS NOT NULL GROUP BY 1

-- name: watch_cluster
SELECT 'cluster', concat_ws(' ', count(*), sum(version) FILTER (WHERE kind = 'cluster')) FROM callboard_notes
WHERE id IN ('terms', 'changed', 'sent', 'term') AND kind IN ('cluster', 'term')

-- A recipient is a session, 0 for everybody, or -1 for the leader.
-- name: send
SELECT pg_notify(CASE t.recipient WHEN 0 THEN ?1::text WHEN -1 THEN {part leader_channel ?1}
    ELSE {part session_channel ?1 t.recipient} END, t.payload)
FROM unnest(?2::text[], ?3::bigint[]) AS t (payload, recipient)

-- For a process that informs the leader of epoch ?3 itself. A later leader either gets this, or begins after the commit.
-- name: send_to_successor
SELECT pg_notify({part leader_channel ?1}, ?2::text) FROM callboard_store
WHERE one = 1 AND (epoch <> ?3::bigint OR owner <> ?4::text)

-- The same after `changes.complete_held`, if one of its jobs is in the change feed. Other processes pass an epoch of 0.
-- It also notifies those who await the jobs that have completed.
-- name: send_for_ended
SELECT 'flows', pg_notify({part leader_channel ?1}, ?2::text) FROM callboard_store
WHERE one = 1 AND CASE WHEN epoch <> ?3::bigint OR owner <> ?4::text THEN EXISTS (
    SELECT 1 FROM callboard_packs WHERE pack = ANY (?5::bigint[]) AND (gate IS NOT NULL OR strpos(id, '~') > 0) IS TRUE) END
UNION ALL
SELECT 'awaited', pg_notify(?1::text, ?7::text || t.id) FROM unnest(?5::bigint[], ?6::text[]) AS t (pack, id)
WHERE (SELECT (SELECT e.state FROM callboard_ends e WHERE e.pack = t.pack AND e.till = 1)
    FROM callboard_lives l WHERE l.pack = t.pack AND l.place = 0 AND (l.flags & 2) <> 0) = 4

-- Returns those of the callers' transactions ?2 that have ended, and sends the payloads ?3 of the committed ones. It goes
-- by the snapshot, so that the leader's next read sees their jobs. See commit_watcher.py.
-- name: send_for_committed
SELECT t.id, CASE WHEN txid_status(t.id) = 'committed' THEN pg_notify({part leader_channel ?1}, t.payload) IS NULL END
FROM unnest(?2::bigint[], ?3::text[]) AS t (id, payload)
WHERE txid_visible_in_snapshot(t.id, txid_current_snapshot())
