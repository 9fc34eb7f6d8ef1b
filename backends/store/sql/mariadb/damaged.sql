-- name: not_alone
UPDATE callboard_waits {by PRIMARY} SET line = ?1 WHERE pack = ?2 AND line = ?3

-- name: drop_expiry
DELETE g FROM callboard_notes g {by PRIMARY} WHERE g.id = ? AND g.kind = 'expires' AND g.version = ?
