-- name: lock_packs
SELECT pack FROM callboard_packs {by PRIMARY} WHERE pack {ints ?} AND {part no_scan jobs} {lock pack}
