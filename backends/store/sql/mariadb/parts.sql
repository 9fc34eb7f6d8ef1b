-- name: live_again
{upsert attempts losses doubts step flags due_ms error history
    epoch hand hand_place outcome node assigned_ms taken_ms started_ms}

-- name: due_again
{upsert due_ms}

-- True if queue q has ready jobs. With min() the server would read the whole wait list, with EXISTS perhaps all lists.
-- name: has_ready
(SELECT 1 FROM callboard_waits w {by callboard_waits_line} WHERE w.line = q.queue LIMIT 1) IS NOT NULL

-- Without a LIMIT, the server ignores the ORDER BY of a derived table.
-- name: all
LIMIT 18446744073709551615

-- name: counted_id
concat(substr(p.id, 1, 28), lpad(lower(hex(j.place)), 4, '0'))

-- name: body_bytes
CASE WHEN p.jobs > 1 THEN length(p.bodies) DIV p.jobs - 2 ELSE length(p.bodies) END

-- name: ready_count
coalesce((SELECT sum(c.ready) FROM callboard_counts c WHERE c.queue = q.queue), 0)

-- name: pushed_by_callers
SELECT coalesce(sum(c.ready + c.`delayed`), 0)
FROM callboard_queues q STRAIGHT_JOIN callboard_counts c {by PRIMARY} ON c.queue = q.queue AND c.shard < 0

-- name: isolated_list
concat('/alone ', q.queue)

-- name: queue
queue, aging_ms, max_depth,
    CASE WHEN standing IS NOT NULL THEN (SELECT q.standing FROM callboard_bell b WHERE b.one = 1 AND b.waiting = 1) END
FROM callboard_queues q

-- Keys k: the cross product of the batches ?1 and the indexes ?2.
-- name: grid
(SELECT t.value AS pack, places.value AS place
    FROM (SELECT t.value FROM {each ints ?2}) AS places STRAIGHT_JOIN {each ints ?1}) AS k

-- The time at which the statement began, unless a test gives $1.
-- name: now_ms
coalesce($1, CAST(unix_timestamp(now(3)) * 1000 AS SIGNED))
