-- Pages in a state's own order, each from where the one before ended.
-- name: ready_after
SELECT place, pack FROM (
    SELECT place, pack FROM callboard_waits
    WHERE line = ?1 AND (place, pack) > (?3, ?4) ORDER BY place, pack LIMIT ?5) AS others
UNION ALL
SELECT place, pack FROM (
    SELECT place, pack FROM callboard_waits
    WHERE line = ?2 AND (place, pack) > (?3, ?4) ORDER BY place, pack LIMIT ?5) AS alone
ORDER BY place, pack LIMIT ?5

-- Through lines up to, but without, ?4.
-- name: lines_after
SELECT w.place, w.pack, w.line, p.queue FROM callboard_waits w {beside callboard_packs p pack = w.pack}
WHERE (w.line, w.place, w.pack) > (?1, ?2, ?3) AND w.line < ?4 ORDER BY w.line, w.place, w.pack LIMIT ?5

-- name: line_before
SELECT place, pack FROM callboard_waits
WHERE line = ?1 AND (place, pack) < (?2, ?3) ORDER BY place DESC, pack DESC LIMIT ?4

-- name: next_line
SELECT min(line) FROM callboard_waits WHERE line > ? AND line < ?

-- name: over_before
SELECT e.finished_ms, e.pack, '', p.queue, p.name FROM callboard_ends e {by callboard_ends_over}
{beside callboard_packs p pack = e.pack}
WHERE e.state = ?1 AND (e.finished_ms, e.pack) < (?2, ?3) ORDER BY e.finished_ms DESC, e.pack DESC LIMIT ?4

-- name: waiting
SELECT p.queue, count(*) FROM (SELECT pack FROM callboard_waits WHERE line >= ?1 AND line < ?2 LIMIT ?3) AS w
{beside callboard_packs p pack = w.pack}
GROUP BY p.queue

-- name: flows
SELECT id FROM callboard_notes {by callboard_notes_line} WHERE kind = 'plan' LIMIT ?

-- `nullif` leads to no index: that of pack is the way.
-- name: ended_flows
SELECT finished_ms, pack FROM callboard_ends
WHERE {part named} AND nullif(state, 0) = ?2 ORDER BY finished_ms + 0 DESC, pack DESC

-- name: front
SELECT p.id, p.queue, w.place, coalesce(l.due_ms, p.due_ms), p.gate FROM callboard_waits w
{part due_joins}
WHERE w.line = ? ORDER BY w.place, w.pack LIMIT ?

-- name: lengths
SELECT line, count(*) FROM callboard_waits WHERE line >= ? AND line < ? GROUP BY line
