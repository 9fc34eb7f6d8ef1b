-- As `insert`, for many rows that share all columns but the last four.
-- name: insert_rows
INSERT INTO callboard_packs (at, queue, name, priority, due_ms, pushed_ms, expires_ms, gate, options, id, unique_key,
    bodies, jobs)
VALUES {rows 8}
ON CONFLICT DO NOTHING

-- name: inserted_since
SELECT id, pack FROM callboard_packs WHERE pack > ?
