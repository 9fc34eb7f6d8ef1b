-- `kind || ''` keeps a plan that was made while the table was empty from looking for ids in the index of lines.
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
