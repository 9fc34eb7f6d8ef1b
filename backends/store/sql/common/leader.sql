-- name: sessions
SELECT s.session, s.node, s.boot_id, s.host, s.pid, s.version, s.socket, s.started_ms, s.counter, s.ttl_s,
    EXISTS (SELECT 1 FROM callboard_notes d WHERE d.kind = 'draining' AND d.id = s.node),
    EXISTS (SELECT 1 FROM callboard_hands h {by callboard_hands_alone} WHERE h.session = s.session AND h.alone = 1)
FROM callboard_sessions s WHERE s.ended_ms IS NULL ORDER BY s.session

-- name: pools
SELECT p.session, p.pool, p.queues, p.slots, p.capacity
FROM callboard_sessions s JOIN callboard_pools p ON p.session = s.session
WHERE s.ended_ms IS NULL ORDER BY p.session, p.position

-- name: held
SELECT h.session, h.queue, h.held
FROM callboard_sessions s JOIN callboard_held h ON h.session = s.session
WHERE s.ended_ms IS NULL AND h.held > 0

-- Ready jobs per queue, taken from the counters because ranges can't be read up to a job count.
-- name: ready
SELECT q.queue, {part ready_count} - (
    SELECT count(*) FROM callboard_waits w {by callboard_waits_line} WHERE w.line = {part isolated_list})
FROM callboard_queues q WHERE q.paused = 0 AND {part has_ready}

-- name: isolated
SELECT w.pack, w.first, p.id, p.jobs, p.queue FROM (
    SELECT pack, first, row_number() OVER (PARTITION BY line ORDER BY place, pack, till) AS turn
    FROM callboard_waits WHERE line >= '/alone ' AND line < '/alone!') AS w
{beside callboard_packs p pack = w.pack}
WHERE w.turn <= 4 AND (SELECT paused FROM callboard_queues q WHERE q.queue = p.queue) = 0

-- The pools of those sessions that may receive jobs, each with whether its session has an isolated job.
-- name: pools_of
SELECT s.session,
    (SELECT 1 FROM callboard_hands h {by callboard_hands_alone} WHERE h.session = s.session AND h.alone = 1 LIMIT 1),
    o.pool, o.queues, o.capacity
FROM callboard_sessions s {beside callboard_pools o session = s.session}
WHERE s.session {ints ?} AND s.ended_ms IS NULL AND o.pool IS NOT NULL
    AND (SELECT 1 FROM callboard_notes d WHERE d.kind = 'draining' AND d.id = s.node) IS NULL

-- name: held_of
SELECT session, queue, held FROM callboard_held WHERE session {ints ?}

-- name: next_expiry
SELECT min(place) FROM callboard_notes {by callboard_notes_line} WHERE kind = 'expires' AND line = ''

-- name: lock_sessions
SELECT session FROM callboard_sessions WHERE session {ints ?} ORDER BY session {lock own}

-- name: lock_queues
SELECT queue, paused FROM callboard_queues WHERE queue {texts ?} ORDER BY queue {lock key}

-- name: idle_queues
SELECT q.queue, q.idle, {part has_ready} FROM callboard_queues q WHERE q.paused = 0

-- name: set_idle
UPDATE callboard_queues SET idle = ? WHERE queue = ?

-- name: due
{part due} FROM (
    SELECT line, place, pack, first, till FROM callboard_waits {by callboard_waits_line}
    WHERE line = '/later' AND place <= ? ORDER BY place, pack, till LIMIT ? {lock skip}) AS w
{part due_joins}
ORDER BY w.place, w.pack, w.till

-- Finds the ranges in whichever wait list they are by now.
-- name: due_among
{part due} FROM (
    SELECT line, place, pack, first, till FROM callboard_waits {by callboard_waits_pack}
    WHERE {part ranges} {lock skip}) AS w
{part due_joins}

-- Returns each range with the ref of its last job.
-- name: due_before
SELECT w.place, w.pack * 4096 + w.till - 1, p.queue FROM callboard_waits w {by callboard_waits_line}
{beside callboard_packs p pack = w.pack}
WHERE w.line = '/later' AND {beyond < w.place ?1 w.pack ?2 w.till ?3}
ORDER BY w.place DESC, w.pack DESC, w.till DESC LIMIT ?4

-- name: next_due
SELECT min(place) FROM callboard_waits WHERE line = '/later'

-- The guard WRITTEN of core/scheduling/stored_cron.py, the change feed's first item, and the first wake-up's time.
-- name: entries
SELECT (SELECT version FROM callboard_notes WHERE kind = 'guard' AND id = 'cron'), (SELECT min(n) FROM callboard_news),
    (SELECT min(place) FROM callboard_notes {by callboard_notes_line} WHERE kind = 'wakes' AND line = '')

-- name: unroutable
SELECT p.queue, p.name, w.jobs, (SELECT paused FROM callboard_queues q WHERE q.queue = p.queue) FROM (
    SELECT min(pack) AS pack, count(*) AS jobs
    FROM (SELECT pack FROM callboard_waits WHERE line = ?1 LIMIT ?2) AS head) AS w
{beside callboard_packs p pack = w.pack}
WHERE w.jobs > 0

-- name: known
SELECT session, known FROM callboard_sessions WHERE ended_ms IS NULL ORDER BY session

-- Locks the first ranges of a wait list until the commit that assigns them.
-- name: choose
SELECT {part chosen} FROM (
    SELECT place, pack, first, till FROM callboard_waits w WHERE line = ?1 AND {part alive}
    ORDER BY place, pack, till LIMIT ?2 {lock skip}) AS w
{beside callboard_packs p pack = w.pack}
ORDER BY w.place, w.pack, w.till

-- The columns of `choose` for single jobs by id, wherever they are, and their batches' ids.
-- name: as_chosen
SELECT {part chosen}, p.id FROM (SELECT j.pack, j.place AS first, j.place + 1 AS till FROM {part by_ids}) AS w
{beside callboard_packs p pack = w.pack}

-- name: choose_alone
SELECT {part chosen} FROM (
    SELECT pack, first, till FROM callboard_waits w {by callboard_waits_pack}
    WHERE pack = ?2 AND till = ?5 AND line = ?1 AND {part alive} {lock skip}) AS w
{beside callboard_packs p pack = w.pack}
WHERE p.id {texts ?4}

-- name: assigned
SELECT {part taken} FROM callboard_hands h {by callboard_hands_pack} {part taken_joins}
WHERE h.pack {ints ?1} AND h.till {ints ?2}

-- An unroutable job has been on a node, so it has a row in lives.
-- name: route
UPDATE callboard_lives {by callboard_lives_pack} SET due_ms = ?3 WHERE pack {ints ?1} AND place {ints ?2}

-- name: due_after
SELECT w.place, w.pack * 4096 + w.till - 1, p.queue FROM callboard_waits w {by callboard_waits_line}
{beside callboard_packs p pack = w.pack}
WHERE w.line = '/later' AND {beyond > w.place ?1 w.pack ?2 w.till ?3} ORDER BY w.place, w.pack, w.till LIMIT ?4

-- The multi-job ranges at the head of a wait list, locked or not.
-- name: long_ranges
SELECT pack, till FROM (
    SELECT place, pack, first, till FROM callboard_waits {by callboard_waits_line} WHERE line = ?
    ORDER BY place, pack, till LIMIT ?) AS w
WHERE till - first > 1 ORDER BY place, pack, till
