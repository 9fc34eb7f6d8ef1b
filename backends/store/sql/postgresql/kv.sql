-- `kind || ''` keeps a plan made for an empty table from searching the wait-list index for ids.
-- If the table was analysed with under two rows, only the ORDER BY does.
-- name: by_ids
SELECT id, version, line, place, data FROM callboard_notes WHERE kind || '' = ? AND id {texts ?} ORDER BY id

-- name: by_keys
SELECT n.kind, n.id, n.version, n.line, n.place, n.data FROM unnest(?1::text[], ?2::text[]) AS t (kind, id)
{beside callboard_notes n id = t.id AND n.kind || '' = t.kind} WHERE n.id IS NOT NULL

-- name: in_lists
SELECT t.n, e.id, e.version, e.line, e.place, e.data
FROM unnest(?1::text[], ?2::text[], ?3::bigint[], ?4::bigint[], ?5::bigint[])
    WITH ORDINALITY AS t (kind, line, lowest, highest, most, n)
CROSS JOIN LATERAL (
    SELECT id, version, line, place, data FROM callboard_notes
    WHERE kind = t.kind AND line = t.line AND place >= t.lowest AND place <= t.highest ORDER BY place, id LIMIT t.most
) AS e ORDER BY t.n, e.place, e.id

-- name: versions
SELECT id, version, place FROM callboard_notes WHERE kind || '' = ? AND id {texts ?} ORDER BY id {lock}

-- name: claim
INSERT INTO callboard_notes (kind, id, version, line, place, data)
SELECT * FROM unnest(?1::text[], ?2::text[], ?3::bigint[], ?4::text[], ?5::bigint[], ?6::bytea[])

-- name: put
INSERT INTO callboard_notes (kind, id, version, line, place, data)
SELECT * FROM unnest(?1::text[], ?2::text[], ?3::bigint[], ?4::text[], ?5::bigint[], ?6::bytea[])
ON CONFLICT (id, kind) DO UPDATE SET
    version = excluded.version, line = excluded.line, place = excluded.place, data = excluded.data

-- name: put_from_feed
INSERT INTO callboard_notes (kind, id, version, line, place, data)
SELECT t.kind, t.id, t.version, t.line, t.place, coalesce((SELECT data FROM callboard_news w WHERE w.n = t.n), t.nothing)
FROM unnest(?1::text[], ?2::text[], ?3::bigint[], ?4::text[], ?5::bigint[], ?6::bytea[], ?7::bigint[])
    AS t (kind, id, version, line, place, nothing, n)
ON CONFLICT (id, kind) DO UPDATE SET
    version = excluded.version, line = excluded.line, place = excluded.place, data = excluded.data

-- name: move
UPDATE callboard_notes g SET version = t.version, line = t.line, place = t.place
FROM unnest(?1::text[], ?2::text[], ?3::bigint[], ?4::text[], ?5::bigint[]) AS t (kind, id, version, line, place)
WHERE g.id = t.id AND g.kind || '' = t.kind

-- name: drop
DELETE FROM callboard_notes WHERE kind || '' = ? AND id {texts ?}

-- See single_write.py. Ranges are locked in key order, and hold their jobs in place until the commit. A first page also
-- flags its job, which is a batch of one. If that page was written meanwhile, its INSERT fails the transaction.
-- name: write_steps
WITH run AS MATERIALIZED (
    SELECT k.* FROM (
        SELECT j.*, h.till FROM (
            SELECT t.*, p.pack, p.due_ms
            FROM unnest(?1::text[], ?2::text[], ?3::bigint[], ?4::bigint[], ?5::bigint[], ?6::text[], ?7::bigint[],
                ?8::bytea[], ?9::text[]) AS t (job_id, pack_id, place, epoch, hand, page, version, data, other)
            {beside callboard_packs p id = t.pack_id}) AS j
        {within callboard_hands h j.pack} ORDER BY j.pack, h.till) AS k
    CROSS JOIN LATERAL (
        SELECT 1 FROM callboard_hands WHERE pack = k.pack AND till = k.till AND first <= k.place
            AND epoch = k.epoch AND hand = k.hand AND taken_ms IS NOT NULL {lock}) AS x),
fit AS MATERIALIZED (
    SELECT * FROM run r WHERE r.version = coalesce(
        (SELECT n.version FROM callboard_notes n WHERE n.id = r.page AND n.kind || '' = 'step' {lock}), 0)),
sure AS MATERIALIZED (
    SELECT fit.*, (SELECT coalesce(?11::bigint, (extract(epoch FROM clock_timestamp()) * 1000)::bigint)) AS now_ms
    FROM fit WHERE (SELECT count(*) FROM fit) = cardinality(?1::text[]) AND EXISTS (
        SELECT 1 FROM callboard_store s WHERE s.one = 1 AND s.store_id = ?12::text AND s.schema_version <= ?13::bigint)),
rewritten AS (
    INSERT INTO callboard_notes (kind, id, version, line, place, data)
    SELECT 'step', page, ?10::bigint, job_id, now_ms, data FROM sure WHERE version <> 0
    ON CONFLICT (id, kind) DO UPDATE SET
        version = excluded.version, line = excluded.line, place = excluded.place, data = excluded.data),
begun AS (
    INSERT INTO callboard_notes (kind, id, version, line, place, data)
    SELECT 'step', page, ?10::bigint, job_id, now_ms, data FROM sure WHERE version = 0),
flagged AS (
    INSERT INTO callboard_lives (pack, place, due_ms, flags) SELECT pack, 0, due_ms, 4 FROM sure WHERE version = 0
    ON CONFLICT (pack, place) DO UPDATE SET flags = callboard_lives.flags | 4),
not_plain AS (
    UPDATE callboard_hands SET plain = 0
    WHERE pack = ANY (ARRAY(SELECT pack FROM sure WHERE version = 0)) AND (plain = 1) IS TRUE
        AND EXISTS (SELECT 1 FROM sure WHERE version = 0))
SELECT job_id, now_ms, (SELECT o.version FROM callboard_notes o WHERE o.id = other AND o.kind || '' = 'step') FROM sure

-- A `Renewal` (?1 to ?3), with the new version ?4. Returns the time if the term was still in force.
-- name: renew_term
WITH clock AS MATERIALIZED (SELECT {part now_ms ?5} AS now_ms WHERE {part same_store ?6 ?7})
UPDATE callboard_notes SET version = ?4::bigint, line = '', place = now_ms + ?2::bigint, data = ?3::bytea FROM clock
WHERE id = 'term' AND kind || '' = 'term' AND version = ?1::bigint AND place > now_ms
RETURNING now_ms
