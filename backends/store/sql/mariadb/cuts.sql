-- Each names its index, which a DELETE can do only in its form for several tables: see finding.sql.
-- name: leave_waits
DELETE x FROM callboard_waits x {by PRIMARY} WHERE {part runs}

-- name: leave_hands
DELETE x FROM callboard_hands x {by PRIMARY} WHERE {part runs}

-- name: leave_ends
DELETE x FROM callboard_ends x {by PRIMARY} WHERE {part runs}
