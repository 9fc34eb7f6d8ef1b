-- It finds no place in an index by a comparison of rows.
-- name: ready_after
SELECT place, pack FROM (
    SELECT place, pack FROM callboard_waits {by callboard_waits_line}
    WHERE line = ?1 AND (place > ?3 OR place = ?3 AND pack > ?4) ORDER BY place, pack LIMIT ?5) AS others
UNION ALL
SELECT place, pack FROM (
    SELECT place, pack FROM callboard_waits {by callboard_waits_line}
    WHERE line = ?2 AND (place > ?3 OR place = ?3 AND pack > ?4) ORDER BY place, pack LIMIT ?5) AS alone
ORDER BY place, pack LIMIT ?5

-- name: lines_after
SELECT w.place, w.pack, w.line, p.queue FROM callboard_waits w {by callboard_waits_line}
{beside callboard_packs p pack = w.pack}
WHERE (w.line > ?1 OR w.line = ?1 AND (w.place > ?2 OR w.place = ?2 AND w.pack > ?3)) AND w.line < ?4
ORDER BY w.line, w.place, w.pack LIMIT ?5

-- name: line_before
SELECT place, pack FROM callboard_waits {by callboard_waits_line}
WHERE line = ?1 AND (place < ?2 OR place = ?2 AND pack < ?3) ORDER BY place DESC, pack DESC LIMIT ?4

-- name: over_before
SELECT e.finished_ms, e.pack, '', p.queue, p.name FROM callboard_ends e {by callboard_ends_over}
{beside callboard_packs p pack = e.pack}
WHERE e.state = ?1 AND (e.finished_ms < ?2 OR e.finished_ms = ?2 AND e.pack < ?3)
ORDER BY e.finished_ms DESC, e.pack DESC LIMIT ?4
