-- These use joins: given a list of keys, a DELETE scans a small table and waits for unrelated locked rows.
-- name: leave_waits
DELETE x FROM {part grid} STRAIGHT_JOIN callboard_waits x {by PRIMARY} ON x.pack = k.pack AND x.till = k.place

-- name: leave_hands
DELETE x FROM {part grid} STRAIGHT_JOIN callboard_hands x {by PRIMARY} ON x.pack = k.pack AND x.till = k.place

-- name: leave_ends
DELETE x FROM {part grid} STRAIGHT_JOIN callboard_ends x {by PRIMARY} ON x.pack = k.pack AND x.till = k.place
