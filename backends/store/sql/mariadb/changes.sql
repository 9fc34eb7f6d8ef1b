-- See cuts.sql.
-- name: drop_lives
DELETE x FROM {part grid} STRAIGHT_JOIN callboard_lives x {by PRIMARY} ON x.pack = k.pack AND x.place = k.place

-- name: drop_packs
DELETE x FROM (SELECT t.value AS pack FROM {each ints ?}) AS k
STRAIGHT_JOIN callboard_packs x {by PRIMARY} ON x.pack = k.pack

-- The rows exist and are locked. An upsert moves them all in one statement.
-- name: move
INSERT INTO callboard_waits (line, place, pack, first, till) VALUES (?, ?, ?, ?, ?)
{upsert line place}
