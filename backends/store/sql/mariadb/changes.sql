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

-- One statement for all rows, too.
-- name: complete
INSERT INTO callboard_ends (pack, first, jobs, state, finished_ms, epoch, hand, hand_place, outcome, node, assigned_ms,
    taken_ms, started_ms, results_until_ms, results)
WITH done (finished_ms, until_ms, result, pack) AS (VALUES (?, ?, ?, ?))
SELECT h.pack, 0, 1, 4, done.finished_ms, h.epoch, h.hand, 0, 0, {part node}, h.assigned_ms, h.taken_ms, h.started_ms,
    done.until_ms, done.result
FROM done STRAIGHT_JOIN callboard_hands h {by PRIMARY} ON h.pack = done.pack
