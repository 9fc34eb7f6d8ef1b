-- name: held
SELECT h.session, h.queue, sum(h.held)
FROM callboard_sessions s JOIN callboard_held h ON h.session = s.session
WHERE s.ended_ms IS NULL GROUP BY h.session, h.queue HAVING sum(h.held) > 0

-- name: held_of
SELECT queue, sum(held) FROM callboard_held WHERE session = ? GROUP BY queue

-- By the counters, for rows can't be counted up to a limit for each queue.
-- name: ready
SELECT q.queue, least(?1, coalesce((SELECT sum(c.ready) FROM callboard_counts c WHERE c.queue = q.queue), 0) - (
    SELECT count(*) FROM callboard_waits w {by callboard_waits_line} WHERE w.line = concat('/alone ', q.queue)))
FROM callboard_queues q WHERE q.paused = 0

-- name: idle_queues
SELECT q.queue, q.idle, {part has_ready} FROM callboard_queues q WHERE q.paused = 0

-- name: lock_sessions
SELECT session FROM callboard_sessions {by PRIMARY} WHERE session {ints ?} ORDER BY session FOR UPDATE

-- Not shared: who finds nothing to give notes that in these rows.
-- name: lock_queues
SELECT queue FROM callboard_queues {by PRIMARY} WHERE queue {texts ?} ORDER BY queue FOR UPDATE

-- A lock finds the newest rows, and packs are read as they were at the first look: one that is younger is left out.
-- name: choose
SELECT {part chosen}, {part next_hand} FROM (
    SELECT place, pack FROM callboard_waits w {by callboard_waits_line} WHERE line = ?1 AND {part alive}
    ORDER BY place, pack LIMIT ?2 {lock skip}) AS w
STRAIGHT_JOIN callboard_packs p {by PRIMARY} ON p.pack = w.pack
ORDER BY w.place, w.pack

-- Until the commit nobody else draws numbers: LAST_INSERT_ID is where they stood before. ?8 jobs, each a row of ?9.
-- name: hold
UPDATE callboard_tokens SET seq = last_insert_id(seq) + ?8 WHERE one = 1;
INSERT INTO callboard_hands (session, queue, pool, epoch, assigned_ms, taken_ms, alone, hand, pack, first, jobs, has,
    plain)
WITH chosen (turn, pack, plain) AS (VALUES ?9)
SELECT ?1, ?2, ?3, ?4, ?5, ?6, ?7, last_insert_id() + chosen.turn, chosen.pack, 0, 1, 1, chosen.plain AND l.pack IS NULL
FROM chosen {beside callboard_lives l pack = chosen.pack}

-- name: unshelve
UPDATE callboard_lives {by PRIMARY} SET due_ms = ? WHERE pack {ints ?}

-- name: due
{part due} FROM (
    SELECT line, place, pack FROM callboard_waits {by callboard_waits_line} WHERE line = '/later' AND place <= ?
    ORDER BY place, pack LIMIT ? {lock skip}) AS w
{part due_joins}
ORDER BY w.place, w.pack

-- It finds no place in an index by a comparison of rows.
-- name: due_before
SELECT w.place, w.pack, p.queue FROM callboard_waits w {by callboard_waits_line} {beside callboard_packs p pack = w.pack}
WHERE w.line = '/later' AND (w.place < ?1 OR w.place = ?1 AND w.pack < ?2) ORDER BY w.place DESC, w.pack DESC LIMIT ?3

-- name: due_after
SELECT w.place, w.pack, p.queue FROM callboard_waits w {by callboard_waits_line} {beside callboard_packs p pack = w.pack}
WHERE w.line = '/later' AND (w.place > ?1 OR w.place = ?1 AND w.pack > ?2) ORDER BY w.place, w.pack LIMIT ?3
