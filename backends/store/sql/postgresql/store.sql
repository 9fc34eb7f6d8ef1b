-- name: own_session
SELECT relnamespace::regnamespace::text, current_user::text
FROM pg_class WHERE oid = 'callboard_store'::regclass

-- A caller's settings, whether they lead to the store's tables, and the first role that may write to these: its current
-- one, its login, or the store's (?3). ?1 is the store's schema and ?2 its prefix. No lookup here needs a privilege.
-- name: caller_session
WITH tables AS (
    SELECT c.oid, n.oid AS schema FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE quote_ident(n.nspname) = ?1::text AND c.relname IN ((?2::text || 'packs')::name, (?2::text || 'notes')::name))
SELECT current_setting('search_path'), current_setting('role'), current_user::text,
    (SELECT bool_and(pg_table_is_visible(oid)) FROM tables),
    (SELECT r.rolname::text FROM pg_roles r, tables t
    WHERE r.rolname IN (current_user, session_user, ?3::text::name)
        AND (r.rolname = current_user OR current_user <> session_user AND pg_has_role(session_user, r.oid, 'MEMBER'))
        AND has_schema_privilege(r.oid, t.schema, 'USAGE') AND has_table_privilege(r.oid, t.oid, 'INSERT')
    ORDER BY r.rolname <> current_user, r.rolname <> session_user LIMIT 1)

-- name: set_session
SELECT set_config('search_path', ?1::text, true), set_config('role', ?2::text, true)

-- name: transaction_id
SELECT txid_current()

-- name: is_there
SELECT to_regclass('callboard_store')

-- name: row
SELECT schema_version, store_id, epoch, owner, cluster_id, backend, term_number, 0,
    (extract(epoch FROM clock_timestamp()) * 1000)::bigint
FROM callboard_store WHERE one = 1

-- name: row_share
SELECT schema_version, store_id, epoch, owner, cluster_id, backend, term_number, 0,
    (extract(epoch FROM clock_timestamp()) * 1000)::bigint
FROM callboard_store WHERE one = 1 FOR SHARE

-- name: row_update
SELECT schema_version, store_id, epoch, owner, cluster_id, backend, term_number, 0,
    (extract(epoch FROM clock_timestamp()) * 1000)::bigint
FROM callboard_store WHERE one = 1 FOR UPDATE

-- name: set_fence
WITH asleep AS (UPDATE callboard_bell SET waiting = 0 WHERE one = 1 AND waiting <> 0)
UPDATE callboard_store
SET epoch = ?, owner = ?, cluster_id = ?, backend = ?, term_number = ? WHERE one = 1

-- name: set_waiting
UPDATE callboard_bell SET waiting = ?1::integer WHERE one = 1 AND waiting <> ?1::integer

-- Counters are sharded, so that pushes to one queue do not wait for each other's commits.
-- name: add_counts
INSERT INTO callboard_counts (queue, shard, delayed, ready, assigned, running, failed, finished, completed, cancelled)
SELECT t.queue, {part own_shard}, t.delayed, t.ready, t.assigned, t.running, t.failed, t.finished, t.completed,
    t.cancelled
FROM unnest(?1::text[], ?2::bigint[], ?3::bigint[], ?4::bigint[], ?5::bigint[], ?6::bigint[], ?7::bigint[],
    ?8::bigint[], ?9::bigint[])
    AS t (queue, delayed, ready, assigned, running, failed, finished, completed, cancelled)
ON CONFLICT (queue, shard) DO UPDATE SET
    delayed = callboard_counts.delayed + excluded.delayed, ready = callboard_counts.ready + excluded.ready,
    assigned = callboard_counts.assigned + excluded.assigned, running = callboard_counts.running + excluded.running,
    failed = callboard_counts.failed + excluded.failed, finished = callboard_counts.finished + excluded.finished,
    completed = callboard_counts.completed + excluded.completed,
    cancelled = callboard_counts.cancelled + excluded.cancelled

-- A caller may be slow to commit, so it gets its own counter rows. It switches rows every 0.1 s, because each update in
-- a transaction scans all earlier versions of the row. Pruning merges these rows.
-- name: add_caller_counts
INSERT INTO callboard_counts (queue, shard, delayed, ready, assigned, running, failed, finished, completed, cancelled)
SELECT t.queue, {part caller_shard},
    t.delayed, t.ready, t.assigned, t.running, t.failed, t.finished, t.completed, t.cancelled
FROM unnest(?1::text[], ?2::bigint[], ?3::bigint[], ?4::bigint[], ?5::bigint[], ?6::bigint[], ?7::bigint[],
    ?8::bigint[], ?9::bigint[])
    AS t (queue, delayed, ready, assigned, running, failed, finished, completed, cancelled)
ON CONFLICT (queue, shard) DO UPDATE SET
    delayed = callboard_counts.delayed + excluded.delayed, ready = callboard_counts.ready + excluded.ready,
    assigned = callboard_counts.assigned + excluded.assigned, running = callboard_counts.running + excluded.running,
    failed = callboard_counts.failed + excluded.failed, finished = callboard_counts.finished + excluded.finished,
    completed = callboard_counts.completed + excluded.completed,
    cancelled = callboard_counts.cancelled + excluded.cancelled

-- See the part `assigned_side`.
-- name: add_held
INSERT INTO callboard_held AS c (session, queue, side, held)
SELECT t.session, t.queue,
    CASE WHEN t.held < 0 THEN {part ended_side t.session t.queue} ELSE {part assigned_side t.session t.queue} END, t.held
FROM unnest(?1::bigint[], ?2::text[], ?3::bigint[]) AS t (session, queue, held)
{part add_to_held}

-- name: any_ready
SELECT 1 FROM callboard_counts c JOIN callboard_queues q ON q.queue = c.queue
WHERE q.paused = 0 GROUP BY c.queue HAVING sum(c.ready) > 0 LIMIT 1
