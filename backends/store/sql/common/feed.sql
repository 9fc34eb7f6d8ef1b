-- The change feed, which informs the leader about workflows and limits.
-- name: append
INSERT INTO callboard_news (id, state, data) VALUES (?, ?, ?)

-- Includes the data according to `as_read` in core/kv/rules.py.
-- name: first
SELECT n, id, state, CASE WHEN state = 3 OR id >= '~' THEN data ELSE substr(data, 1, 1) END
FROM callboard_news ORDER BY n LIMIT ?

-- name: by_numbers
SELECT n FROM callboard_news WHERE n {ints ?} ORDER BY n {lock}

-- name: others
SELECT n, id FROM callboard_news ORDER BY n LIMIT ?

-- name: drop
DELETE FROM callboard_news WHERE n {ints ?}

-- name: waiters
SELECT p.id, p.jobs, w.first, w.till, w.line, w.place, p.gate FROM callboard_waits w {by callboard_waits_line}
{beside callboard_packs p pack = w.pack}
WHERE w.line = ? ORDER BY w.place, w.pack, w.till LIMIT ?
