-- Each goes by the primary key, in its order: a small table would be read whole, past rows that others have locked.
-- name: lock_ends
SELECT pack FROM callboard_ends {by PRIMARY} WHERE pack {ints ?} {lock pack}

-- name: lock_waits_by_id
SELECT w.pack FROM {part packs_named} STRAIGHT_JOIN callboard_waits w {by PRIMARY} ON w.pack = p.pack
ORDER BY p.pack {lock}

-- name: lock_hands_by_id
SELECT h.pack FROM {part packs_named} STRAIGHT_JOIN callboard_hands h {by PRIMARY} ON h.pack = p.pack
ORDER BY p.pack {lock}

-- name: lock_ends_by_id
SELECT e.pack FROM {part packs_named} STRAIGHT_JOIN callboard_ends e {by PRIMARY} ON e.pack = p.pack
ORDER BY p.pack {lock}

-- name: try_ends
SELECT pack FROM callboard_ends {by PRIMARY} WHERE pack {ints ?} {lock skip}

-- name: lock_hands_of
SELECT h.pack FROM (SELECT pack FROM callboard_hands {by callboard_hands_session} WHERE session = ?1) AS mine
STRAIGHT_JOIN callboard_hands h {by PRIMARY} ON h.pack = mine.pack
WHERE h.session = ?1 ORDER BY mine.pack {lock}
