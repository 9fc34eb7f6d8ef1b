-- See notes.sql.
-- name: progress
callboard_notes n WHERE n.id = CASE WHEN p.jobs > 1 THEN {part counted_id} ELSE p.id END AND n.kind || '' = 'progress'

-- name: counted_id
substr(p.id, 1, 28) || lpad(to_hex(j.place), 4, '0')

-- name: ready_count
coalesce((SELECT sum(c.ready)::bigint FROM callboard_counts c WHERE c.queue = q.queue), 0)

-- name: queue
queue, aging_ms, max_depth,
    CASE WHEN standing IS NOT NULL THEN (SELECT q.standing FROM callboard_bell b WHERE b.one = 1 AND b.waiting = 1) END
FROM callboard_queues q

-- The row of counters that one of our connections writes to; see store.add_counts.
-- name: own_shard
pg_backend_pid() % 32

-- The row of counters that a caller's own transaction writes to; see store.add_caller_counts.
-- name: caller_shard
-(pg_backend_pid() + (1 << 22) * (
    floor(extract(epoch FROM clock_timestamp() - transaction_timestamp()) * 10)::bigint % 511)::integer)
