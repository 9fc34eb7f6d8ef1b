-- name: totals
SELECT queue, sum(finished)::bigint, sum(failed)::bigint, (SELECT 1 FROM callboard_queues q WHERE q.queue = c.queue)
FROM callboard_counts c GROUP BY queue

-- name: held_drift
SELECT session, queue, sum(jobs)::bigint FROM (
    SELECT session, queue, till - first AS jobs FROM callboard_hands WHERE {part held}
    UNION ALL
    SELECT session, queue, -held FROM callboard_held) AS both_ways
GROUP BY session, queue HAVING sum(jobs) <> 0

-- name: drop_zeros
DELETE FROM callboard_held h USING callboard_sessions s WHERE s.session = h.session AND s.ended_ms IS NOT NULL

-- Deletes and returns the rows that a race has left behind; see the part `held_count`.
-- name: fold_held
DELETE FROM callboard_held WHERE ctid {among
    SELECT ctid FROM callboard_held h WHERE side NOT IN (0, 1)
        AND side <> {part assigned_side h.session h.queue} AND side <> {part ended_side h.session h.queue} {lock skip}}
RETURNING session, queue, held

-- Merges the counter rows of callers and of past periods into one row per queue. The periods around the current one
-- are left alone, or pushes would wait for the end of the pruning.
-- name: fold_counts
WITH gone AS (
    DELETE FROM callboard_counts WHERE ctid {among
        SELECT ctid FROM callboard_counts
        WHERE shard < 0 AND (shard > -(511 << 22) OR ({part period} + 1 + (shard + (511 << 22)) / 32) % 128 > 2)
        LIMIT 20000 {lock skip}}
    RETURNING *)
INSERT INTO callboard_counts (queue, shard, delayed, ready, assigned, running, failed, finished, completed, cancelled)
SELECT queue, 32, sum(delayed), sum(ready), sum(assigned), sum(running), sum(failed), sum(finished), sum(completed),
    sum(cancelled)
FROM gone GROUP BY queue ORDER BY queue
ON CONFLICT (queue, shard) DO UPDATE SET
    delayed = callboard_counts.delayed + excluded.delayed, ready = callboard_counts.ready + excluded.ready,
    assigned = callboard_counts.assigned + excluded.assigned, running = callboard_counts.running + excluded.running,
    failed = callboard_counts.failed + excluded.failed, finished = callboard_counts.finished + excluded.finished,
    completed = callboard_counts.completed + excluded.completed,
    cancelled = callboard_counts.cancelled + excluded.cancelled

-- The oldest snapshot. Others inherit the horizon of a transaction that has written, so such a one comes first.
-- Slots, replicas and other users' transactions show no start. Theirs is before each minute report that they can't see.
-- name: snapshot
SELECT coalesce(extract(epoch FROM clock_timestamp() - old.since), (
    SELECT extract(epoch FROM clock_timestamp()) - (min(n.place) + 2) * 60 FROM (
        SELECT place, age(xmin) AS xids FROM callboard_notes
        WHERE kind = 'minute' AND line = '' AND place <= extract(epoch FROM now())::bigint / 60 - 7
        ORDER BY place DESC LIMIT 200) AS n
    WHERE n.xids <= old.xids), 0)::double precision, old.holder
FROM (
    SELECT * FROM (
        SELECT greatest(age(backend_xid), age(backend_xmin)) AS xids,
            coalesce(age(backend_xid), 0) AS own_xids, xact_start AS since,
            CASE WHEN datname IS NULL THEN 'a replica with hot_standby_feedback' ELSE 'a transaction' END
                || ' (process ' || pid || ', ' || coalesce(nullif(application_name, ''), usename::text, '') || ')' AS holder
        FROM pg_stat_activity
        WHERE pid <> pg_backend_pid() AND usesysid IS NOT NULL AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
            AND (backend_xid IS NOT NULL
                OR backend_xmin IS NOT NULL AND coalesce(datname, current_database()) = current_database())
        UNION ALL
        SELECT age(transaction), age(transaction), prepared, 'the prepared transaction ' || quote_literal(gid)
        FROM pg_prepared_xacts
        UNION ALL
        SELECT age(coalesce(xmin, catalog_xmin)), 0, NULL, 'the replication slot ' || quote_literal(slot_name)
        FROM pg_replication_slots WHERE xmin IS NOT NULL OR catalog_xmin IS NOT NULL AND NOT active) AS holders
    ORDER BY xids DESC, own_xids DESC, since NULLS FIRST LIMIT 1) AS old

-- The connection limit that is nearest, and the dead and live rows of waits.
-- name: connections
SELECT used::bigint, most::bigint, setting, coalesce(pg_stat_get_dead_tuples(to_regclass('callboard_waits')), 0),
    coalesce(pg_stat_get_live_tuples(to_regclass('callboard_waits')), 0)
FROM (
    SELECT count(*) AS total, count(*) FILTER (WHERE usename = session_user) AS of_role,
        count(*) FILTER (WHERE datname = current_database()) AS of_database
    FROM pg_stat_activity WHERE usesysid IS NOT NULL AND datid IS NOT NULL) AS n,
LATERAL (VALUES
    (total, current_setting('max_connections')::integer - current_setting('superuser_reserved_connections')::integer
        - coalesce(current_setting('reserved_connections', true)::integer, 0), 'max_connections'),
    (of_role, (SELECT rolconnlimit FROM pg_roles WHERE rolname = session_user), 'the CONNECTION LIMIT of the role'),
    (of_database, (SELECT datconnlimit FROM pg_database WHERE datname = current_database()),
        'the CONNECTION LIMIT of the database')) AS limits (used, most, setting)
WHERE most > 0 ORDER BY used::double precision / most DESC LIMIT 1

-- name: drop_results
UPDATE callboard_ends SET results_until_ms = NULL, results = NULL WHERE ctid {among
    SELECT ctid FROM callboard_ends WHERE results_until_ms <= ? LIMIT ? {lock skip}}

-- name: lock_counts
SELECT shard, delayed, ready, assigned, running, failed, finished FROM callboard_counts
WHERE queue = ? AND (shard >= 0 OR shard <= -(511 << 22)) ORDER BY shard {lock}

-- name: drop_counts
DELETE FROM callboard_counts WHERE queue = ? AND shard {ints ?}
