-- `kind || ''` keeps a plan made for an empty table from searching the wait-list index for ids.
-- name: these
SELECT id, version, line, place, data FROM callboard_notes WHERE kind || '' = ? AND id {texts ?}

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

-- name: put_heard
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

-- See single_write.py. The page exists, so its job is already flagged. The lock holds the job in place until commit.
-- name: update_step
WITH run AS MATERIALIZED (
    SELECT x.pack FROM {part by_ids} {within callboard_hands h j.pack} CROSS JOIN LATERAL (
        SELECT pack FROM callboard_hands WHERE pack = h.pack AND till = h.till AND first <= j.place
            AND epoch = ?2::bigint AND hand = ?3::bigint AND taken_ms IS NOT NULL {lock}) AS x
    WHERE j.place = ?4::bigint)
UPDATE callboard_notes SET version = ?10::bigint, data = ?7::bytea,
    place = coalesce(?11::bigint, (extract(epoch FROM clock_timestamp()) * 1000)::bigint)
WHERE id = ?5::text AND kind || '' = 'step' AND line || '' = ?9::text AND version = ?6::bigint
    AND EXISTS (SELECT 1 FROM run)
    AND EXISTS (SELECT 1 FROM callboard_store s WHERE s.one = 1 AND s.store_id = ?12::text AND s.schema_version <= ?13::bigint)
RETURNING place, (SELECT o.version FROM callboard_notes o WHERE o.id = ?8::text AND o.kind || '' = 'step')
