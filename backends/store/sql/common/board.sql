-- Pages in each state's own order. A page starts in the range in which the previous one ended.
-- name: ready_after
SELECT place, pack, first, till FROM (
    SELECT place, pack, first, till FROM callboard_waits {by callboard_waits_line}
    WHERE line = ?1 AND {beyond > place ?3 pack ?4 till ?5} ORDER BY place, pack, till LIMIT ?6) AS others
UNION ALL
SELECT place, pack, first, till FROM (
    SELECT place, pack, first, till FROM callboard_waits {by callboard_waits_line}
    WHERE line = ?2 AND {beyond > place ?3 pack ?4 till ?5} ORDER BY place, pack, till LIMIT ?6) AS alone
ORDER BY place, pack, till LIMIT ?6

-- Scans wait lists up to but excluding ?5.
-- name: lists_after
SELECT w.place, w.pack, w.first, w.till, w.line, p.queue FROM callboard_waits w {by callboard_waits_line}
{beside callboard_packs p pack = w.pack}
WHERE {beyond > w.line ?1 w.place ?2 w.pack ?3 w.till ?4} AND w.line < ?5
ORDER BY w.line, w.place, w.pack, w.till LIMIT ?6

-- For single-job batches only.
-- name: list_before
SELECT place, pack FROM callboard_waits {by callboard_waits_line}
WHERE line = ?1 AND {beyond < place ?2 pack ?3} ORDER BY place DESC, pack DESC LIMIT ?4

-- name: next_list
SELECT min(line) FROM callboard_waits WHERE line > ? AND line < ?

-- name: ended_before
SELECT e.finished_ms, e.pack, e.first, e.till, '', p.queue, p.name FROM callboard_ends e {by callboard_ends_over}
{beside callboard_packs p pack = e.pack}
WHERE e.state = ?1 AND {beyond < e.finished_ms ?2 e.pack ?3 e.first ?4}
ORDER BY e.finished_ms DESC, e.pack DESC, e.till DESC LIMIT ?5

-- name: waiting
SELECT p.queue, count(*) FROM (SELECT pack FROM callboard_waits WHERE line >= ?1 AND line < ?2 LIMIT ?3) AS w
{beside callboard_packs p pack = w.pack}
GROUP BY p.queue

-- name: waiting_by_list
SELECT line, count(*) FROM (SELECT line FROM callboard_waits WHERE line >= ?1 AND line < ?2 LIMIT ?3) AS w GROUP BY line

-- name: count_span
SELECT p.queue, sum(w.till - w.first), count(CASE WHEN l.outcome = ?4 THEN 1 END) FROM (
    SELECT pack, first, till FROM callboard_waits {by callboard_waits_line}
    WHERE line >= ?1 AND line < ?2 ORDER BY line, place LIMIT ?3) AS w
{part due_joins}
GROUP BY p.queue

-- name: flows
SELECT id FROM callboard_notes {by callboard_notes_line} WHERE kind = 'plan' LIMIT ?

-- `nullif` rules out the state index, so the pack index is used.
-- name: ended_flows
SELECT finished_ms, pack FROM callboard_ends
WHERE {part named} AND nullif(state, 0) = ?2 ORDER BY finished_ms + 0 DESC, pack DESC

-- name: head
SELECT p.id, p.jobs, w.first, w.till, p.queue, w.place, coalesce(l.due_ms, p.due_ms), p.gate FROM callboard_waits w
{part due_joins}
WHERE w.line = ? ORDER BY w.place, w.pack, w.till LIMIT ?

-- name: head_from
SELECT p.id, p.jobs, w.first, w.till, p.queue, w.place, coalesce(l.due_ms, p.due_ms), p.gate FROM callboard_waits w
{part due_joins}
WHERE w.line = ? AND w.place >= ? ORDER BY w.place, w.pack, w.till LIMIT ?

-- name: lengths
SELECT line, sum(till - first) FROM callboard_waits {by callboard_waits_line}
WHERE line > ? AND line < ? GROUP BY line ORDER BY line LIMIT ?

-- Wrappers (core/storage/wrappers.py) have the name ?1, and ids from ?2 up to but excluding ?3.
-- name: any_child
SELECT min(id) FROM callboard_packs WHERE id >= ? AND id < ?

-- name: waiting_wrappers
SELECT p.queue, count(*) FROM (
    SELECT pack FROM callboard_waits {by callboard_waits_line}
    WHERE line >= ?4 AND line < ?5 ORDER BY line, place LIMIT ?6) AS w
{beside callboard_packs p pack = w.pack}
WHERE p.name = ?1 AND p.id >= ?2 AND p.id < ?3 GROUP BY p.queue

-- name: failed_wrappers
SELECT p.queue, count(*) FROM (
    SELECT pack FROM callboard_ends {by callboard_ends_over}
    WHERE state = ?4 AND finished_ms <= ?5 ORDER BY finished_ms DESC LIMIT ?6) AS e
{beside callboard_packs p pack = e.pack}
WHERE p.name = ?1 AND p.id >= ?2 AND p.id < ?3 GROUP BY p.queue
