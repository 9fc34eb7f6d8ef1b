-- name: append
INSERT INTO callboard_news (id, state, data)
SELECT t.id, t.state, t.data FROM unnest(?1::text[], ?2::bigint[], ?3::bytea[]) AS t (id, state, data)

-- As `waiters`, for the list in a `Joined` item. Unlike decoding, escaping can't fail; it misses names beyond ASCII.
-- name: joiners
SELECT p.id, p.jobs, w.first, w.till, w.line, w.place, p.gate FROM callboard_waits w
{beside callboard_packs p pack = w.pack}
WHERE w.line = (
    SELECT encode(substr(data, position('/'::bytea IN data)), 'escape')
    FROM (SELECT * FROM callboard_news ORDER BY n LIMIT ?1) AS head WHERE id = '~' AND state = 8 ORDER BY n DESC LIMIT 1)
ORDER BY w.place, w.pack, w.till LIMIT ?2
