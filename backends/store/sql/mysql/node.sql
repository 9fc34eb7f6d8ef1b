-- name: open_session
INSERT INTO callboard_sessions (node, boot_id, host, pid, version, socket, started_ms, counter, ttl_s, opened_ms,
    known)
VALUES (?, ?, ?, ?, ?, ?, ?, 0, ?, ?, ?);
SELECT last_insert_id()
