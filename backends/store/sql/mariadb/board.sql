-- It finds no place in an index by a comparison of rows.
-- name: ready_after
SELECT place, n FROM (
    SELECT place, n FROM callboard_jobs {by callboard_jobs_ready}
    WHERE phase = 1 AND lane = ?1 AND (place > ?2 OR place = ?2 AND n > ?3) ORDER BY place, n LIMIT ?4) AS others
UNION ALL
SELECT place, n FROM (
    SELECT place, n FROM callboard_jobs {by callboard_jobs_isolated}
    WHERE phase = -1 AND lane = ?1 AND (place > ?2 OR place = ?2 AND n > ?3) ORDER BY place, n LIMIT ?4) AS alone
ORDER BY place, n LIMIT ?4

-- name: over_before
SELECT finished_ms, n, queue, name FROM callboard_jobs {by callboard_jobs_over}
WHERE phase = ?1 AND lane = '' AND (place < ?2 OR place = ?2 AND n < ?3) ORDER BY place DESC, n DESC LIMIT ?4

-- name: waiting_before
SELECT due_ms, n, queue, name FROM callboard_jobs {by callboard_jobs_delayed}
WHERE phase = 0 AND lane = '' AND place >= 100000000000000 AND (place < ?1 OR place = ?1 AND n < ?2)
ORDER BY place DESC, n DESC LIMIT ?3

-- name: waiting
SELECT queue, count(*) FROM (
    SELECT queue FROM callboard_jobs {by callboard_jobs_delayed}
    WHERE phase = 0 AND lane = '' AND place >= ?1 AND place < ?2 LIMIT ?3) AS first
GROUP BY queue ORDER BY queue
