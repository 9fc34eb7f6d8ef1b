-- Each is a join: by a list of whole keys, a DELETE reads a small table whole, past rows that others have locked.
-- name: leave_waits
DELETE x FROM {part grid} STRAIGHT_JOIN callboard_waits x {by PRIMARY} ON x.pack = k.pack AND x.till = k.place

-- name: leave_hands
DELETE x FROM {part grid} STRAIGHT_JOIN callboard_hands x {by PRIMARY} ON x.pack = k.pack AND x.till = k.place

-- name: leave_ends
DELETE x FROM {part grid} STRAIGHT_JOIN callboard_ends x {by PRIMARY} ON x.pack = k.pack AND x.till = k.place
