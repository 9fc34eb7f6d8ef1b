-- name: heartbeat
UPDATE callboard_sessions SET heard_ms = ? WHERE session = ? AND ended_ms IS NULL

-- name: clear
UPDATE callboard_queues SET standing = NULL WHERE standing IS NOT NULL AND queue <> ALL (?1::text[])

-- name: set_rules
UPDATE callboard_queues q SET standing = t.standing
FROM unnest(?1::text[], ?2::text[]) AS t (standing, queue)
WHERE q.queue = t.queue AND q.standing IS DISTINCT FROM t.standing

-- The first half of a direct dispatch; see dispatch.py. If the queue ?1 has rules, it takes the lock of assignments, and
-- says so in a setting of the transaction. It then returns the seconds that it has waited, and otherwise nothing.
--   ?2  the most ms that this transaction waits for any lock, or 0 for the session's limit
--   ?3  the most pushes that may wait for this lock. Each holds a ticket: one of the ?3 advisory locks below its key
-- name: lock_for_push
WITH ruled AS MATERIALIZED (
    SELECT CASE WHEN ?2::bigint > 0 THEN set_config('lock_timeout', ?2::bigint::text, true) END
    FROM callboard_queues q WHERE q.queue = ?1::text AND q.paused = 0 AND {part rules_apply}),
turn AS MATERIALIZED (
    SELECT CASE
        WHEN pg_try_advisory_xact_lock({part assignment_lock}) THEN 0
        WHEN EXISTS (
            SELECT 1 FROM generate_series(1, ?3::integer) AS ticket
            WHERE pg_try_advisory_xact_lock({part assignment_lock} - ticket))
        THEN (
            SELECT date_part('epoch', clock_timestamp() - statement_timestamp())
            FROM pg_advisory_xact_lock({part assignment_lock}))
        END AS waited_s
    FROM ruled)
SELECT waited_s, set_config('callboard.assigns', 'on', true) FROM turn WHERE waited_s IS NOT NULL

-- The second half, for a job that needs nothing else. Its snapshot has all earlier assignments. It pushes the job as
-- running and delivers it, or else writes and returns nothing.
--   ?1 to ?7  see the part `dispatch_target`      ?8 to ?12  the job's name, priority, options, id and body
--   ?13  the shared channel
-- name: push
WITH {part dispatch_target},
p AS (
    INSERT INTO callboard_packs (pack, at, jobs, queue, name, priority, due_ms, pushed_ms, options, id, bodies)
    SELECT nextval('callboard_packs_n'), 0, 1, ?1::text, ?8::text, ?9::bigint, now_ms, now_ms, ?10::bytea, ?11::text,
        ?12::bytea
    FROM target WHERE max_depth IS NULL AND (aging_ms IS NULL OR ?9::bigint = 0)
    ON CONFLICT (id, at) DO NOTHING
    RETURNING pack, id, name, bodies, options, pushed_ms, expires_ms, priority),
h AS (
    INSERT INTO callboard_hands (hand, session, queue, pool, epoch, assigned_ms, taken_ms, pack, first, till, plain, alone)
    SELECT nextval('callboard_hands_n'), session, ?1::text, pool, epoch, now_ms, now_ms, pack, 0, 1, 1, 0 FROM target, p
    RETURNING hand, session, queue, pool, epoch, pack),
counted AS (
    INSERT INTO callboard_counts AS c (queue, shard, delayed, ready, assigned, running, failed, finished, completed,
        cancelled)
    SELECT queue, {part own_shard}, 0, 0, 0, 1, 0, 0, 0, 0 FROM h
    ON CONFLICT (queue, shard) DO UPDATE SET running = c.running + 1
    RETURNING 1),
holding AS (
    INSERT INTO callboard_held AS c (session, queue, side, held)
    SELECT session, queue, {part assigned_side h.session h.queue}, 1 FROM h, counted
    {part add_to_held})
SELECT h.hand, pg_notify({part session_channel ?13 h.session}, {part delivery p.pushed_ms}) IS NULL FROM h, p

-- The second half within a general push, which writes the job and the counters itself: `target`, and then `assign`.
-- name: target
WITH {part dispatch_target}
SELECT session, pool, epoch FROM target

-- name: assign
WITH h AS (
    INSERT INTO callboard_hands (hand, session, pool, epoch, queue, assigned_ms, taken_ms, pack, plain, first, till, alone)
    VALUES (nextval('callboard_hands_n'), ?1, ?2, ?3, ?4, ?5, ?5, ?6, ?7, 0, 1, 0)
    RETURNING hand, session, queue, pool, epoch, pack)
SELECT h.hand, pg_notify({part session_channel ?8 h.session}, {part delivery p.due_ms}) IS NULL
FROM h {beside callboard_packs p pack = h.pack}

-- The leader's counterpart of `lock_for_push`. A client that begins to await a job locks it for an instant, which is
-- worth a short wait.
-- name: lock_for_arrivals
SELECT pg_advisory_xact_lock({part assignment_lock}) IS NULL FROM set_config('lock_timeout', '100', true)

-- Assigns and delivers the jobs that have arrived in one queue: all of them, or none. See arrivals.py.
--   ?1, ?2  the epoch and its owner          ?3 to ?5  the queue, and the ranks between which its new jobs lie
--   ?6, ?7  the most jobs, and bytes         ?8 to ?10  the dispatch rules: sessions, pools, the most jobs of each
--   ?11  the queues that may have held jobs  ?12  the leader's own session, or 0
--   ?13  options whose unique keys outlast the start
--   ?14  the shared channel                  ?15 to ?17  a test's time, the store's id, the schema version
-- Each row has the number of arrived jobs. Then follow an assigned job's session, whether it is running, and its
-- `TakenRow`. If no job was assigned, one row has nulls there.
-- name: assign_arrivals
WITH arrived AS MATERIALIZED (
    SELECT pack, till, row_number() OVER () AS turn FROM (
        SELECT pack, till FROM callboard_waits WHERE line = ?3::text AND place BETWEEN ?4::bigint AND ?5::bigint
        ORDER BY place, pack, till LIMIT ?6::bigint + 1) AS w),
-- The locks keep out a new term and a pause. Only a queue that the leader saw empty has no jobs to overtake.
fence AS MATERIALIZED (
    SELECT {part now_ms ?15} AS now_ms
    FROM callboard_store t, callboard_queues q
    WHERE t.one = 1 AND t.epoch = ?1::bigint AND t.owner = ?2::text
        AND t.store_id = ?16::text AND t.schema_version <= ?17::bigint
        AND q.queue = ?3::text AND q.paused = 0 AND q.idle = 1 AND {part leader_waits}
        AND (SELECT count(*) FROM arrived) BETWEEN 1 AND ?6::bigint
    FOR SHARE OF t FOR KEY SHARE OF q),
-- The free slots, least loaded first, as by `spread` in core/leader/dispatch_rules.py.
free AS MATERIALIZED (
    SELECT r.session, r.pool, row_number() OVER (ORDER BY slot::float / r.most, r.n) AS turn
    FROM unnest(?8::bigint[], ?9::text[], ?10::bigint[]) WITH ORDINALITY AS r (session, pool, most, n)
    {beside callboard_pools o session = r.session AND o.pool = r.pool}
    CROSS JOIN LATERAL (
        SELECT coalesce(sum({part held_count r.session busy}), 0)::bigint AS jobs
        FROM unnest(?11::text[]) AS busy WHERE strpos(o.queues, '"' || busy || '"') > 0) AS held
    CROSS JOIN generate_series(held.jobs, least(r.most, o.capacity, held.jobs + (SELECT count(*) FROM arrived)) - 1) AS slot
    WHERE strpos(o.queues, '"' || ?3::text || '"') > 0),
-- A job runs at once if the reply or a notification can carry it. Otherwise its node fetches it.
matched AS MATERIALIZED (
    SELECT a.turn, a.pack, f.session, f.pool, now_ms, p.expires_ms, length(p.bodies) AS body_bytes,
        ((p.unique_key IS NULL OR p.options = ANY (?13::bytea[])) AND (f.session = ?12::bigint OR (
            {part listens} AND p.gate IS NULL
            AND l.hand IS NULL AND l.history IS NULL AND coalesce(l.step, 0) = 0 AND (coalesce(l.flags, 0) & ~2) = 0
            AND length(p.bodies) + length(p.options) + length(p.id || p.name || p.queue || f.pool) <= 5000
            AND (p.id || p.name) !~ '[^ -~]'))) IS TRUE AS runs
    FROM fence CROSS JOIN arrived a JOIN free f ON f.turn = a.turn
    CROSS JOIN LATERAL (
        SELECT session, node, heard_ms, ttl_s FROM callboard_sessions
        WHERE session = f.session AND (ended_ms IS NULL AND now_ms IS NOT NULL) IS TRUE {lock key}) AS s
    CROSS JOIN LATERAL (
        SELECT 1 FROM callboard_waits
        WHERE pack = a.pack AND till = a.till AND (line = ?3::text AND s.session IS NOT NULL) IS TRUE {lock}) AS w
    {beside callboard_packs p pack = a.pack}
    {beside callboard_lives l pack = a.pack AND l.place = 0}
    WHERE p.jobs = 1 AND (p.expires_ms IS NULL OR p.expires_ms > now_ms)
        AND NOT {part is_draining}),
sure AS MATERIALIZED (
    SELECT * FROM matched
    WHERE (SELECT count(*) = (SELECT count(*) FROM arrived) AND sum(body_bytes) <= ?7::bigint FROM matched)
    ORDER BY turn),
dequeued AS (DELETE FROM callboard_waits WHERE pack = ANY (ARRAY(SELECT pack FROM sure))),
unexpiring AS (
    DELETE FROM callboard_notes
    WHERE id = ANY (ARRAY(SELECT (pack * 4096)::text FROM sure WHERE expires_ms IS NOT NULL)) AND kind || '' = 'expires'),
-- No assignment is `plain`: the snapshot may lack a row in lives that was written during the wait for the job's lock.
assigned AS (
    INSERT INTO callboard_hands (hand, session, queue, pool, epoch, assigned_ms, taken_ms, pack, first, till, plain, alone)
    SELECT nextval('callboard_hands_n'), session, ?3::text, pool, ?1::bigint, now_ms, CASE WHEN runs THEN now_ms END,
        pack, 0, 1, 0, 0
    FROM sure
    RETURNING *),
counted AS (
    INSERT INTO callboard_counts AS c (queue, shard, delayed, ready, assigned, running, failed, finished, completed,
        cancelled)
    SELECT ?3::text, {part own_shard}, 0, -count(*), count(*) - count(taken_ms), count(taken_ms), 0, 0, 0, 0
    FROM assigned HAVING count(*) > 0
    ON CONFLICT (queue, shard) DO UPDATE SET ready = c.ready + excluded.ready,
        assigned = c.assigned + excluded.assigned, running = c.running + excluded.running
    RETURNING 1),
holding AS (
    INSERT INTO callboard_held AS c (session, queue, side, held)
    SELECT a.session, ?3::text, {part assigned_side a.session ?3::text}, count(*) FROM sure a, counted GROUP BY a.session
    {part add_to_held})
SELECT total.jobs, h.session, h.taken_ms IS NOT NULL, {part taken},
    CASE WHEN h.session <> ?12::bigint OR h.session IS NOT NULL AND h.taken_ms IS NULL THEN pg_notify(
        {part session_channel ?14 h.session},
        CASE WHEN h.taken_ms IS NULL THEN concat(':session-', h.session)
            ELSE {part delivery coalesce(l.due_ms,p.due_ms)} END) IS NULL END
FROM (SELECT count(*) AS jobs FROM arrived) AS total LEFT JOIN assigned h ON true
{part taken_joins}

-- Notifies the nodes of the single jobs ?1, which have just been assigned as running; see deliveries.py. ?2 is the shared
-- channel. A payload has under 8,000 bytes: 6,000 for whole jobs, and the rest for naming the others.
-- name: deliver
SELECT pg_notify({part session_channel ?2 sized.session}, concat(':delivered-', session, ' ', queue, chr(10), '[',
    string_agg(CASE WHEN bytes <= 6000 THEN coalesce(whole, named) ELSE named END, ',' ORDER BY hand), ']')) IS NULL
FROM (
    SELECT *, sum(length(whole)) OVER (PARTITION BY session, queue ORDER BY hand) AS bytes FROM (
        SELECT session, queue, hand, json_build_array(pack, epoch, hand)::text AS named,
            CASE WHEN error IS NULL AND (id || name) !~ '[^ -~]' THEN json_build_array(
                pack, epoch, hand, id, name, encode(body, 'base64'), encode(options, 'base64'), pushed_ms, attempts,
                losses, doubts, step, due_ms, is_limited, is_first_run, expires_ms, priority)::text END AS whole
        FROM (
            SELECT h.session, {part taken}
            FROM {each ints ?1} {beside callboard_hands h pack = t.value} {part taken_joins})
            AS job (session, pack, id, name, queue, body, options, pushed_ms, unique_key, attempts, losses, doubts, step,
                due_ms, error, jobs, is_limited, is_first_run, expires_ms, priority, epoch, hand)) AS encoded) AS sized
GROUP BY session, queue ORDER BY min(hand)
