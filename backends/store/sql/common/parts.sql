-- Pieces that several statements share, as {part NAME}.

-- Where a pack p's job is, and what it has lived through. One statement sees it in exactly one of the three tables.
-- name: joins
{beside callboard_waits w pack = p.pack}
{beside callboard_hands h pack = p.pack}
{beside callboard_ends e pack = p.pack}
{beside callboard_lives l pack = p.pack}

-- A JobRow, of those.
-- name: job
p.pack, p.id, p.name, coalesce(h.queue, p.queue), p.priority, p.pushed_ms, p.due_ms, p.expires_ms, p.unique_key,
p.gate IS NOT NULL, p.options, (SELECT aging_ms FROM callboard_queues q WHERE q.queue = p.queue), w.line, w.place,
CASE WHEN h.hand IS NULL THEN e.state WHEN h.taken_ms IS NULL THEN 2 ELSE 3 END, h.session, e.finished_ms,
l.pack IS NOT NULL, coalesce(l.attempts, CASE WHEN e.state = 4 AND e.hand IS NOT NULL THEN 1 ELSE 0 END),
coalesce(l.losses, 0), coalesce(l.doubts, 0), coalesce(l.step, 0), coalesce(l.flags, 0), coalesce(l.due_ms, p.due_ms),
l.error, l.history,
coalesce(h.epoch, e.epoch, l.epoch), coalesce(h.hand, e.hand, l.hand),
CASE WHEN h.hand IS NULL THEN coalesce(e.hand_place, l.hand_place) ELSE 0 END,
CASE WHEN h.hand IS NOT NULL THEN NULL WHEN e.pack IS NULL THEN l.outcome ELSE e.outcome END,
CASE WHEN h.hand IS NULL THEN coalesce(e.node, l.node) ELSE {part node} END,
coalesce(h.assigned_ms, e.assigned_ms, l.assigned_ms),
CASE WHEN h.hand IS NOT NULL THEN h.taken_ms WHEN e.pack IS NULL THEN l.taken_ms ELSE e.taken_ms END,
CASE WHEN h.hand IS NOT NULL THEN h.started_ms WHEN e.pack IS NULL THEN l.started_ms ELSE e.started_ms END

-- What `record_of` takes, of the same.
-- name: record
{part job}, p.bodies, e.results, e.results_until_ms,
CASE WHEN (l.flags & 4) <> 0 THEN (SELECT n.data FROM {part progress}) END,
CASE WHEN (l.flags & 4) <> 0 THEN (SELECT n.place FROM {part progress}) END

-- name: progress
callboard_notes n WHERE n.id = p.id AND n.kind = 'progress'

-- Of a hand h.
-- name: node
(SELECT s.node FROM callboard_sessions s WHERE s.session = h.session)

-- TakenColumns, of a hand h and the joins that follow.
-- name: taken
h.pack, p.id, p.name, h.queue, p.bodies, p.options, p.pushed_ms, p.unique_key, coalesce(l.attempts, 0),
coalesce(l.losses, 0), coalesce(l.doubts, 0), coalesce(l.step, 0), coalesce(l.due_ms, p.due_ms), l.error, h.epoch, h.hand

-- name: taken_joins
{beside callboard_packs p pack = h.pack}
{beside callboard_lives l pack = h.pack}

-- Of hands: all of them, which are no more than the pools' capacities.
-- name: held
session {among SELECT s.session FROM callboard_sessions s WHERE s.ended_ms IS NULL}

-- Packs by their ids in ?1.
-- name: named
pack {among SELECT p.pack FROM callboard_packs p WHERE p.id {texts ?1}}

-- A job that waits in w has not expired by ?3; with 0 none has.
-- name: alive
(?3 = 0 OR (
    SELECT 1 FROM callboard_packs p WHERE p.pack = w.pack AND p.expires_ms <= ?3
        AND (SELECT 1 FROM callboard_lives l WHERE l.pack = p.pack AND (l.step = 1 OR (l.flags & 8) <> 0)) IS NULL) IS NULL)

-- A `Chosen` of a pack p, but for its last column.
-- name: chosen
p.pack, length(p.bodies), p.unique_key, CASE WHEN p.unique_key IS NOT NULL THEN p.id END,
CASE WHEN p.unique_key IS NOT NULL THEN p.options END, p.expires_ms IS NOT NULL, p.gate IS NOT NULL

-- The number of the hand that a chosen job gets, where a dialect draws it with the choice.
-- name: next_hand
0

-- What gives a job that is due in w its place among the ready ones.
-- name: due
SELECT w.pack, p.queue, p.priority, w.place, coalesce(l.losses, 0),
    (SELECT aging_ms FROM callboard_queues q WHERE q.queue = p.queue), w.line

-- name: due_joins
{beside callboard_packs p pack = w.pack}
{beside callboard_lives l pack = w.pack}

-- What prune needs of an end e: with its id where it has notes.
-- name: old
SELECT e.pack, p.queue, e.finished_ms, CASE WHEN (l.flags & 4) <> 0 THEN p.id END

-- name: old_joins
{beside callboard_packs p pack = e.pack}
{beside callboard_lives l pack = e.pack}

-- The hands h of jobs that completed at ?1, as ends; results and their time follow.
-- name: completed
INSERT INTO callboard_ends (pack, first, jobs, state, finished_ms, epoch, hand, hand_place, outcome, node, assigned_ms,
    taken_ms, started_ms, results_until_ms, results)
SELECT h.pack, 0, 1, 4, ?1, h.epoch, h.hand, 0, 0, {part node}, h.assigned_ms, h.taken_ms, h.started_ms

-- name: live_again
ON CONFLICT (pack, place) DO UPDATE SET
    attempts = excluded.attempts, losses = excluded.losses, doubts = excluded.doubts, step = excluded.step,
    flags = excluded.flags, due_ms = excluded.due_ms, error = excluded.error, history = excluded.history,
    epoch = excluded.epoch, hand = excluded.hand, hand_place = excluded.hand_place, outcome = excluded.outcome,
    node = excluded.node, assigned_ms = excluded.assigned_ms, taken_ms = excluded.taken_ms,
    started_ms = excluded.started_ms

-- The job of a row x is of the queue ?1, or that is null.
-- name: of_queue
{any (SELECT p.queue FROM callboard_packs p WHERE p.pack = x.pack) ?1}
