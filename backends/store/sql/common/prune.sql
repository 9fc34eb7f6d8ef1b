-- name: oldest
{part old} FROM (
    SELECT pack, finished_ms FROM callboard_ends {by callboard_ends_over}
    WHERE state = ? ORDER BY finished_ms, pack LIMIT ? {lock skip}) AS e
{part old_joins}

-- name: older
{part old} FROM (
    SELECT pack, finished_ms FROM callboard_ends {by callboard_ends_over}
    WHERE state = ? AND finished_ms < ? ORDER BY finished_ms, pack LIMIT ? {lock skip}) AS e
{part old_joins}

-- name: totals
SELECT coalesce(sum(finished), 0), coalesce(sum(failed), 0) FROM callboard_queues

-- name: forget
UPDATE callboard_ends
SET state = 7, epoch = NULL, hand = NULL, hand_place = NULL, outcome = NULL, node = NULL, assigned_ms = NULL,
    taken_ms = NULL, started_ms = NULL, results_until_ms = NULL, results = NULL
WHERE pack {ints ?}

-- name: drop_results
UPDATE callboard_ends SET results_until_ms = NULL, results = NULL WHERE pack {among
    SELECT pack FROM callboard_ends {by callboard_ends_results} WHERE results_until_ms <= ? LIMIT ? {lock skip}}

-- name: drop_keys
DELETE FROM callboard_keys WHERE unique_key IN (
    SELECT unique_key FROM callboard_keys WHERE until_ms <= ? ORDER BY until_ms LIMIT ? {lock skip})

-- name: delete_sessions
DELETE FROM callboard_sessions WHERE session IN (
    SELECT session FROM callboard_sessions WHERE ended_ms < ? ORDER BY ended_ms LIMIT ? {lock skip})

-- name: held_drift
SELECT session, queue, sum(jobs) FROM (
    SELECT session, queue, has AS jobs FROM callboard_hands {by callboard_hands_session} WHERE {part held}
    UNION ALL
    SELECT session, queue, -held FROM callboard_held WHERE held <> 0) AS both_ways
GROUP BY session, queue HAVING sum(jobs) <> 0

-- name: drop_zeros
DELETE FROM callboard_held WHERE held = 0

-- The numbers of the packs that ended first and last.
-- name: span
SELECT coalesce(
    (SELECT pack FROM callboard_ends {by callboard_ends_over} WHERE state = 4 ORDER BY finished_ms, pack LIMIT 1),
    (SELECT pack FROM callboard_ends {by callboard_ends_over} WHERE state = 6 ORDER BY finished_ms, pack LIMIT 1),
    0), coalesce(
    (SELECT pack FROM callboard_ends {by callboard_ends_over}
        WHERE state = 4 ORDER BY finished_ms DESC, pack DESC LIMIT 1),
    (SELECT pack FROM callboard_ends {by callboard_ends_over}
        WHERE state = 6 ORDER BY finished_ms DESC, pack DESC LIMIT 1),
    0)

-- How many of these completed or were cancelled, and what they carry. `nullif` leads to no other index.
-- name: sample
SELECT count(*), coalesce(sum(length(p.bodies)), 0) FROM callboard_ends e {beside callboard_packs p pack = e.pack}
WHERE e.pack {ints ?} AND nullif(e.state, 0) IN (4, 6)

-- Behind a place in their order.
-- name: carrying
SELECT e.pack, e.finished_ms, length(p.bodies) FROM (
    SELECT pack, finished_ms FROM callboard_ends {by callboard_ends_over}
    WHERE state = ?1 AND finished_ms >= ?2 AND (finished_ms > ?2 OR pack > ?3)
    ORDER BY finished_ms, pack LIMIT ?4 {lock skip}) AS e
{beside callboard_packs p pack = e.pack}

-- name: forgotten
SELECT pack FROM callboard_ends {by callboard_ends_over}
WHERE state = 7 AND finished_ms < ? ORDER BY finished_ms LIMIT ? {lock skip}
