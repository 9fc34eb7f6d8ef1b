-- name: know_queue
INSERT INTO callboard_queues (queue) SELECT t.queue FROM unnest(?1::text[]) AS t (queue) ON CONFLICT DO NOTHING

-- Advisory locks for a session's ranges in some batches, taken in the given order. The table's OID separates stores.
-- name: turns
SELECT pg_advisory_xact_lock(to_regclass('callboard_hands')::oid::integer, t.turn::integer)
FROM unnest(?1::bigint[]) AS t (turn)

-- The usual heartbeat. It returns no row, and writes nothing, if the pools have changed or a job is to be stopped.
-- ?4 to ?6 are a `StatusWrite`, unless ?4 is empty, and ?7 is the version for its entries.
-- name: plain_beat
WITH held AS MATERIALIZED (SELECT pack, first, till, plain, taken_ms FROM callboard_hands WHERE session = ?1::bigint),
beaten AS (
    UPDATE callboard_sessions SET counter = counter + 1,
        heard_ms = CASE WHEN ?3::bigint = 1 THEN {part now_ms ?8} ELSE heard_ms END
    WHERE session = ?1::bigint AND ended_ms IS NULL AND {part same_store ?9 ?10}
        AND ?2::text[] = ARRAY(
            SELECT concat_ws(' ', pool, queues, slots, capacity) FROM callboard_pools
            WHERE session = ?1::bigint ORDER BY position)
        AND NOT EXISTS (
            SELECT 1 FROM held h {beside callboard_lives l pack = h.pack AND l.place = h.first}
            WHERE h.plain = 0 AND (l.flags & 1) <> 0)
    RETURNING node),
clock AS MATERIALIZED (SELECT {part now_ms ?8} AS now_ms FROM beaten WHERE ?4::text <> ''),
{part status_writes ?4 ?5 ?6 ?7}
SELECT d.id, d.data, EXISTS (SELECT 1 FROM callboard_notes WHERE kind = 'draining' AND id = b.node), h.waiting, h.running
FROM beaten b {beside callboard_notes d kind = 'desired' AND d.id IN ('*', '/held', b.node)}, (
    SELECT coalesce(sum(till - first) FILTER (WHERE taken_ms IS NULL), 0)::bigint AS waiting,
        coalesce(sum(till - first) FILTER (WHERE taken_ms IS NOT NULL), 0)::bigint AS running
    FROM held) AS h

-- A `StatusWrite` that follows its heartbeat.
-- name: put_status
WITH clock AS MATERIALIZED (SELECT {part now_ms ?5} AS now_ms WHERE {part same_store ?6 ?7}),
{part status_writes ?1 ?2 ?3 ?4}
SELECT now_ms FROM clock

-- Marks the starts of single jobs, and returns those that run with these tokens.
-- name: mark_singles
WITH running AS MATERIALIZED (
    SELECT k.pack FROM (
        SELECT * FROM unnest(?1::bigint[], ?2::text[], ?3::bigint[], ?4::bigint[]) AS t (pack, id, epoch, hand)
        WHERE t.id = (SELECT p.id FROM callboard_packs p WHERE p.pack = t.pack AND p.jobs = 1) ORDER BY pack) AS k
    CROSS JOIN LATERAL (
        SELECT 1 FROM callboard_hands WHERE pack = k.pack AND till = 1
            AND (session = ?5::bigint AND epoch = k.epoch AND hand = k.hand AND taken_ms IS NOT NULL) IS TRUE {lock}) AS x
    WHERE {part same_store ?7 ?8}),
marked AS (
    UPDATE callboard_hands SET started_ms = (SELECT {part now_ms ?6})
    WHERE pack = ANY (ARRAY(SELECT pack FROM running)) AND (started_ms IS NULL) IS TRUE)
SELECT ARRAY(SELECT pack FROM running) WHERE {part same_store ?7 ?8}
