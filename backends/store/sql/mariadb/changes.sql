-- Each names its index: see cuts.sql.
-- name: drop_lives
DELETE l FROM callboard_lives l {by PRIMARY} WHERE l.pack {ints ?1} AND l.place {ints ?2}

-- name: drop_packs
DELETE p FROM callboard_packs p {by PRIMARY} WHERE p.pack {ints ?}

-- The rows are there, and locked. As an INSERT it is one statement for all of them.
-- name: move
INSERT INTO callboard_waits (line, place, pack, first, till) VALUES (?, ?, ?, ?, ?)
ON DUPLICATE KEY UPDATE line = VALUES(line), place = VALUES(place)
