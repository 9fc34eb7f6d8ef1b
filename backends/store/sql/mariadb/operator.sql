-- name: counts
SELECT q.queue, coalesce(sum(c.delayed), 0), coalesce(sum(c.ready), 0), coalesce(sum(c.assigned), 0),
    coalesce(sum(c.running), 0), coalesce(sum(c.failed), 0), coalesce(sum(c.completed), 0),
    coalesce(sum(c.cancelled), 0), q.paused, q.max_depth, q.aging_ms
FROM callboard_queues q LEFT JOIN callboard_counts c ON c.queue = q.queue
GROUP BY q.queue ORDER BY q.queue

-- name: counts_of
SELECT q.queue, coalesce(sum(c.delayed), 0), coalesce(sum(c.ready), 0), coalesce(sum(c.assigned), 0),
    coalesce(sum(c.running), 0), coalesce(sum(c.failed), 0), coalesce(sum(c.completed), 0),
    coalesce(sum(c.cancelled), 0), q.paused, q.max_depth, q.aging_ms
FROM callboard_queues q LEFT JOIN callboard_counts c ON c.queue = q.queue
WHERE q.queue = ? GROUP BY q.queue

-- name: in_state
SELECT coalesce(sum(`delayed`), 0), coalesce(sum(ready), 0), coalesce(sum(assigned), 0), coalesce(sum(running), 0),
    coalesce(sum(finished), 0), coalesce(sum(failed), 0) FROM callboard_counts

-- name: lock_node
SELECT session FROM callboard_sessions WHERE live_node = ? FOR UPDATE

-- It finds no place in an index by a comparison of rows.
-- name: failed_after
SELECT e.finished_ms, e.pack, p.queue FROM callboard_ends e {by callboard_ends_over}
{beside callboard_packs p pack = e.pack}
WHERE e.state = 5 AND (e.finished_ms > ?1 OR e.finished_ms = ?1 AND e.pack > ?2) ORDER BY e.finished_ms, e.pack LIMIT ?3
