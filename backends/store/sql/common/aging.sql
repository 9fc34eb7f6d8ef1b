-- name: set_aging
UPDATE callboard_queues SET aging_ms = ? WHERE queue = ?

-- name: ready_after
SELECT w.pack, w.first, w.till, w.line, p.priority, p.pushed_ms, coalesce(l.due_ms, p.due_ms), coalesce(l.losses, 0),
    l.history FROM (
    SELECT pack, first, till, line FROM callboard_waits {by callboard_waits_pack}
    WHERE pack >= ?1 AND (pack > ?1 OR till > ?6) AND pack <= ?2 AND (line = ?3 OR line = ?4)
    ORDER BY pack, till LIMIT ?5 {lock}) AS w
{part due_joins}
ORDER BY w.pack, w.till
