-- name: drop_expiry
DELETE g FROM callboard_notes g {by PRIMARY} WHERE g.id = ? AND g.kind = 'expires' AND g.version = ?
