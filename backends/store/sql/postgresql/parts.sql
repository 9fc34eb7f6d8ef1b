-- See kv.sql.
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

-- Pushes a single job; see single_write.py. Writes and returns nothing if the general path is needed.
-- ?4, ?13: its due time and position, relative to now. ?14: the queue's limit, or NULL while far below it.
-- ?15: its keys and tenant. ?16: the time, in tests. ?17: 1 if it qualifies for direct dispatch.
-- ?18, ?19: the channel and payload in a caller's transaction, else NULL.
-- $1: false if ?14 and ?18 are NULL. $2: false if ?17 is 0. $3: `joined`, or `nothing` if ?15 is NULL.
-- name: push_single
WITH free AS MATERIALIZED (
    SELECT coalesce(?16::bigint, (date_part('epoch', clock_timestamp()) * 1000)::bigint) AS now_ms,
        CASE WHEN $1 AND ?14::bigint IS NOT NULL THEN (
            SELECT coalesce(sum(c.delayed + c.ready + c.assigned + c.running), 0)::bigint
            FROM callboard_counts c WHERE c.queue = ?1::text) END AS live
    FROM callboard_store s, callboard_queues q
    WHERE s.one = 1 AND s.store_id = ?10::text AND s.schema_version <= ?11::bigint
        AND q.queue = ?1::text AND q.max_depth IS NULL AND (q.aging_ms IS NULL OR ?3::bigint = 0)
        AND (NOT $2 OR ?17::bigint = 0 OR q.standing IS NULL
            OR (SELECT b.waiting FROM callboard_bell b WHERE b.one = 1) = 0)
        AND (NOT $1 OR current_setting('transaction_isolation') = 'read committed')),
pushed AS (
    INSERT INTO callboard_packs (pack, at, jobs, queue, name, priority, due_ms, pushed_ms, gate, options, id, bodies)
    SELECT nextval('callboard_packs_n'), 0, 1, ?1::text, ?2::text, ?3::bigint,
        CASE WHEN ?15::bytea IS NULL THEN now_ms + ?4::bigint ELSE 0 END, now_ms, ?15::bytea, ?5::bytea, ?6::text,
        ?7::bytea
    FROM free WHERE live IS NULL OR live < ?14::bigint
    ON CONFLICT (id, at) DO NOTHING
    RETURNING pack, pushed_ms + ?13::bigint AS place),
waiting AS (
    INSERT INTO callboard_waits (line, place, pack, first, till) SELECT ?12::text, place, pack, 0, 1 FROM pushed),
{part $3}
counted AS (
    INSERT INTO callboard_counts (queue, shard, delayed, ready, assigned, running, failed, finished, completed, cancelled)
    SELECT ?1::text, CASE WHEN $1 AND ?18::text IS NOT NULL THEN {part caller_shard} ELSE {part own_shard} END,
        ?8::bigint, ?9::bigint, 0, 0, 0, 0, 0, 0
    FROM pushed
    ON CONFLICT (queue, shard) DO UPDATE SET
        delayed = callboard_counts.delayed + excluded.delayed, ready = callboard_counts.ready + excluded.ready)
SELECT free.live, CASE WHEN $1 AND ?18::text IS NOT NULL
    THEN pg_notify({part leader_channel ?18}, ?19::text) IS NULL END
FROM free, pushed

-- The change feed row of `push_single`, in the format of `Joined.pack`.
-- name: joined
feed AS (
    INSERT INTO callboard_news (id, state, data)
    SELECT '~', 8, convert_to(concat('1 ', place, ' ', ?12::text), 'UTF8') FROM pushed WHERE ?15::bytea IS NOT NULL),

-- name: nothing

-- The store's time. $1 is null except in tests.
-- name: now_ms
coalesce($1::bigint, (extract(epoch FROM clock_timestamp()) * 1000)::bigint)

-- name: same_store
EXISTS (SELECT 1 FROM callboard_store t WHERE t.one = 1 AND t.store_id = $1::text AND t.schema_version <= $2::bigint)

-- The leader's channel, given the shared one; see channels.py. A node without a status listens only on the shared one.
-- name: leader_channel
concat($1::text, (
    SELECT '_leader' FROM callboard_notes
    WHERE id = (SELECT owner FROM callboard_store WHERE one = 1) AND kind || '' = 'status'))

-- The same for the session $2.
-- name: session_channel
concat($1::text, (
    SELECT concat('_', $2) FROM callboard_notes
    WHERE id = (SELECT z.boot_id FROM callboard_sessions z WHERE z.session = $2) AND kind || '' = 'status'))
