-- Each names its index, which a DELETE can do only in its form for several tables: see finding.sql.
-- name: leave_waits
DELETE w FROM callboard_waits w {by PRIMARY} WHERE w.pack {ints ?}

-- name: leave_hands
DELETE h FROM callboard_hands h {by PRIMARY} WHERE h.pack {ints ?}

-- name: leave_ends
DELETE e FROM callboard_ends e {by PRIMARY} WHERE e.pack {ints ?}

-- name: drop_lives
DELETE l FROM callboard_lives l {by PRIMARY} WHERE l.pack {ints ?}

-- name: drop_packs
DELETE p FROM callboard_packs p {by PRIMARY} WHERE p.pack {ints ?}

-- name: not_plain
UPDATE callboard_hands {by PRIMARY} SET plain = 0 WHERE pack {ints ?}

-- name: bare
UPDATE callboard_packs {by PRIMARY} SET bodies = ? WHERE pack {ints ?}

-- The rows are there, and locked. As an INSERT it is one statement for all of them.
-- name: move
INSERT INTO callboard_waits (line, place, pack, till, first) VALUES (?, ?, ?, 1, 0)
ON DUPLICATE KEY UPDATE line = VALUES(line), place = VALUES(place)
