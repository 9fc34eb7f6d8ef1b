-- name: drop_lives
{delete callboard_lives PRIMARY} WHERE pack {ints ?1} AND place {ints ?2}

-- name: drop_packs
{delete callboard_packs PRIMARY} WHERE pack {ints ?}
