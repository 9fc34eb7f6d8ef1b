-- name: held
SELECT h.session, h.queue, sum(h.held)
FROM callboard_sessions s JOIN callboard_held h ON h.session = s.session
WHERE s.ended_ms IS NULL GROUP BY h.session, h.queue HAVING sum(h.held) > 0

-- name: held_of
SELECT session, queue, sum(held) FROM callboard_held WHERE session {ints ?} GROUP BY session, queue

-- name: lock_sessions
SELECT session FROM callboard_sessions {by PRIMARY} WHERE session {ints ?} ORDER BY session FOR UPDATE

-- An exclusive lock, because a leader that finds nothing to assign updates these rows.
-- name: lock_queues
SELECT queue, paused FROM callboard_queues {by PRIMARY} WHERE queue {texts ?} ORDER BY queue FOR UPDATE

-- The locking read sees the newest rows, but packs is read from a snapshot, so a newer batch is skipped.
-- name: choose
SELECT {part chosen} FROM (
    SELECT place, pack, first, till FROM callboard_waits w {by callboard_waits_line} WHERE line = ?1 AND {part alive}
    ORDER BY place, pack, till LIMIT ?2 {lock skip}) AS w
STRAIGHT_JOIN callboard_packs p {by PRIMARY} ON p.pack = w.pack
ORDER BY w.place, w.pack, w.till

-- Locks the counter until the commit; LAST_INSERT_ID is its previous value. ?9 has one row for each of the ?8 ranges.
-- name: hold
UPDATE callboard_tokens SET seq = last_insert_id(seq) + ?8 WHERE one = 1;
INSERT INTO callboard_hands (session, queue, pool, epoch, assigned_ms, taken_ms, alone, hand, pack, first, till, plain)
WITH chosen (turn, pack, first, till, plain) AS (VALUES ?9)
SELECT ?1, ?2, ?3, ?4, ?5, ?6, ?7, last_insert_id() + chosen.turn, chosen.pack, chosen.first, chosen.till,
    chosen.plain AND l.pack IS NULL
FROM chosen {beside callboard_lives l pack = chosen.pack AND l.place = chosen.first}

-- A `Digest`; see core/leader/poll_cache.py. A proxy may send this lone query to a replica, which returns no row.
-- name: digest
SELECT (SELECT bit_xor(CAST(conv(left(sha2(fact, 256), 15), 16, 10) AS UNSIGNED)) FROM ({part polled_facts}) AS facts),
    (SELECT group_concat(counter ORDER BY session SEPARATOR ' ') FROM callboard_sessions WHERE ended_ms IS NULL),
    CAST(unix_timestamp(sysdate(3)) * 1000 AS SIGNED)
FROM callboard_store WHERE one = 1 AND concat(@@read_only) IN ('0', 'OFF') AND NOT @@innodb_read_only
