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
