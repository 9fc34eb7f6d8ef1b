-- The leader's statements while a long transaction keeps dead rows in place; see scan_bounds.py.

-- The next transaction id, and how far behind it the oldest snapshot is. A running VACUUM keeps no rows.
-- name: horizon
SELECT txid_snapshot_xmax(txid_current_snapshot()), coalesce(max(age(x)), 0) FROM (
    SELECT backend_xmin AS x FROM pg_stat_activity
    WHERE coalesce(datname, current_database()) = current_database()
        AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
    UNION ALL SELECT xmin FROM pg_replication_slots) AS holders

-- The first live position in each band of the queues' lists and of the lists ?1. ?2 is the most rows.
-- name: first_positions
WITH RECURSIVE firsts (line, place) AS (
    SELECT t.line, (SELECT min(place) FROM callboard_waits WHERE line = t.line)
    FROM (SELECT queue AS line FROM callboard_queues UNION SELECT unnest(?1::text[]) COLLATE "C") AS t
    UNION ALL
    SELECT f.line, (SELECT min(place) FROM callboard_waits WHERE line = f.line AND place > {part band_end f.place})
    FROM firsts f WHERE f.place IS NOT NULL)
SELECT line, place FROM firsts LIMIT ?2

-- The columns of `_Marks`. A writer of the change feed locks its table before it draws a number.
-- ?1 are the kinds of entries that are listed by time, and ?2 is a recent time.
-- name: marks
SELECT coalesce((SELECT max(pack) FROM callboard_packs), 0), (SELECT min(n) FROM callboard_news),
    ARRAY(
        SELECT (SELECT coalesce(min(place), ?2::bigint) FROM callboard_notes
            WHERE kind = t.kind AND line = '' AND place < ?2::bigint)
        FROM unnest(?1::text[]) WITH ORDINALITY AS t (kind, n) ORDER BY t.n),
    ARRAY(
        SELECT CASE WHEN pid IS NULL THEN 'prepared' ELSE virtualtransaction END FROM pg_locks
        WHERE relation = 'callboard_news'::regclass AND mode = 'RowExclusiveLock'
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))

-- Each of the others replaces the statement in its name. Its own parameters follow those of that statement;
-- see `BOUNDED_FORMS` in bounded_statements.py.
-- name: feed.first
SELECT n, id, state, CASE WHEN state = 3 OR id >= '~' THEN data ELSE substr(data, 1, 1) END
FROM callboard_news WHERE n >= ?2::bigint ORDER BY n LIMIT ?1

-- name: feed.others
SELECT n, id FROM callboard_news WHERE n >= ?2::bigint ORDER BY n LIMIT ?1

-- name: leader.next_expiry
SELECT min(place) FROM callboard_notes WHERE kind = 'expires' AND line = '' AND place BETWEEN ?1::bigint AND ?2::bigint

-- name: leader.entries
SELECT (SELECT version FROM callboard_notes WHERE kind = 'guard' AND id = 'cron'),
    (SELECT min(n) FROM callboard_news WHERE n >= ?1::bigint),
    (SELECT min(place) FROM callboard_notes WHERE kind = 'wakes' AND line = '' AND place >= ?2::bigint)

-- name: leader.held
{part held_in ?1}

-- name: leader.held_of
{part held_in ?2} AND session {ints ?1}

-- It counts the jobs of up to ?5 ranges, since the counters' sum would pass all their dead versions.
-- name: leader.ready
WITH {part spans ?1 ?2 ?3 ?4}
SELECT s.line, sum(w.till - w.first) FROM spans s {part first_in_span ?5::bigint}
WHERE (SELECT paused FROM callboard_queues WHERE queue = s.line) = 0 GROUP BY s.line

-- name: leader.idle_queues
WITH {part spans ?1 ?2 ?3 ?4}
SELECT queue, idle, queue = ANY ({part lists_with_jobs}) FROM callboard_queues WHERE paused = 0

-- name: notifications.missed
WITH {part spans ?1 ?2 ?3 ?4}
UPDATE callboard_queues SET idle = 0 WHERE idle = 1 AND paused = 0 AND queue = ANY ({part lists_with_jobs})
RETURNING queue

-- More jobs than ?5 get a full round anyway.
-- name: notifications.missed_arrivals
WITH {part spans ?1 ?2 ?3 ?4}
SELECT s.line, min(w.place), max(w.place) FROM spans s {part first_in_span ?5::bigint}
WHERE (SELECT idle = 1 AND paused = 0 FROM callboard_queues WHERE queue = s.line) GROUP BY s.line

-- name: leader.choose
WITH {part spans ?4 ?5 ?6 ?7}
SELECT {part chosen} FROM (
    SELECT w.* FROM spans s CROSS JOIN LATERAL (
        SELECT place, pack, first, till FROM callboard_waits w
        WHERE line = s.line AND place BETWEEN s.low AND s.high AND {part alive}
        ORDER BY place, pack, till LIMIT ?2 {lock skip}) AS w
    WHERE s.line = ?1::text ORDER BY place, pack, till LIMIT ?2) AS w
{beside callboard_packs p pack = w.pack}
ORDER BY w.place, w.pack, w.till

-- name: leader.long_ranges
WITH {part spans ?3 ?4 ?5 ?6}
SELECT pack, till FROM ({part first_in_list ?1::text ?2}) AS w WHERE till - first > 1 ORDER BY place, pack, till

-- It reads no further than the time ?5. Jobs that were woken before their timeouts have left dead rows beyond it.
-- name: leader.next_due
WITH {part spans ?1 ?2 ?3 ?4}
SELECT coalesce(min(w.place), ?5::bigint)
FROM (SELECT line, low, least(high, ?5::bigint) AS high FROM spans WHERE line = '/later') AS s {part first_in_span 1}

-- name: leader.due
WITH {part spans ?3 ?4 ?5 ?6}
{part due} FROM (
    SELECT w.* FROM spans s CROSS JOIN LATERAL (
        SELECT line, place, pack, first, till FROM callboard_waits
        WHERE line = s.line AND place BETWEEN s.low AND least(s.high, ?1::bigint)
        ORDER BY place, pack, till LIMIT ?2 {lock skip}) AS w
    WHERE s.line = '/later' ORDER BY place, pack, till LIMIT ?2) AS w
{part due_joins}
ORDER BY w.place, w.pack, w.till

-- name: board.head
WITH {part spans_with_joins ?3 ?4 ?5 ?6 ?7 ?8}
SELECT p.id, p.jobs, w.first, w.till, p.queue, w.place, coalesce(l.due_ms, p.due_ms), p.gate
FROM ({part first_in_list ?1::text ?2}) AS w
{part due_joins}
ORDER BY w.place, w.pack, w.till

-- name: board.heads
WITH {part spans_with_joins ?3 ?4 ?5 ?6 ?7 ?8}
SELECT t.n, p.id, p.jobs, w.first, w.till, p.queue, w.place, coalesce(l.due_ms, p.due_ms), p.gate
FROM unnest(?1::text[], ?2::bigint[]) WITH ORDINALITY AS t (line, jobs, n)
CROSS JOIN LATERAL ({part first_in_list t.line t.jobs}) AS w
{part due_joins}
ORDER BY t.n, w.place, w.pack, w.till
