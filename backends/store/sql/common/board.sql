-- Pages in a state's own order, each from where the one before ended.
-- name: ready_after
SELECT rank, n FROM (
    SELECT rank, n FROM callboard_jobs {by callboard_jobs_ready}
    WHERE queue = ?1 AND state = 1 AND losses < 2 AND (rank, n) > (?2, ?3) ORDER BY rank, n LIMIT ?4) AS others
UNION ALL
SELECT rank, n FROM (
    SELECT rank, n FROM callboard_jobs {by callboard_jobs_isolated}
    WHERE queue = ?1 AND state = 1 AND losses >= 2 AND (rank, n) > (?2, ?3) ORDER BY rank, n LIMIT ?4) AS alone
ORDER BY rank, n LIMIT ?4

-- name: over_before
SELECT finished_ms, n, queue, name FROM callboard_jobs {by callboard_jobs_over}
WHERE state >= 4 AND state = ?1 AND (finished_ms, n) < (?2, ?3) ORDER BY finished_ms DESC, n DESC LIMIT ?4

-- Those that wait for something else than time; see core/storing/waits.py.
-- name: waiting_before
SELECT due_ms, n, queue, name FROM callboard_jobs {by callboard_jobs_delayed}
WHERE state = 0 AND due_ms >= 100000000000000 AND (due_ms, n) < (?1, ?2) ORDER BY due_ms DESC, n DESC LIMIT ?3

-- name: waiting
SELECT queue, count(*) FROM (
    SELECT queue FROM callboard_jobs {by callboard_jobs_delayed}
    WHERE state = 0 AND due_ms >= ?1 AND due_ms < ?2 LIMIT ?3) AS first
GROUP BY queue ORDER BY queue

-- name: flows
SELECT id FROM callboard_notes {by callboard_notes_line} WHERE kind = 'plan' LIMIT ?

-- name: ended_flows
SELECT finished_ms, n FROM callboard_jobs WHERE id {texts ?1} AND state = ?2 ORDER BY finished_ms DESC, n DESC

-- name: first_ready
SELECT due_ms FROM callboard_jobs {by callboard_jobs_ready}
WHERE queue = ? AND state = 1 AND losses < 2 ORDER BY rank LIMIT 1
