-- name: drop_expiry
{delete callboard_notes PRIMARY} WHERE g.id = ? AND g.kind = 'expires' AND g.version = ?
