-- The sequences below the last number issued, according to the rows or the leader's last known assignment.
-- name: behind
SELECT s.name::text, s.last + s.ahead FROM (
    SELECT 'callboard_packs_n'::regclass AS name, (SELECT max(pack) FROM callboard_packs) AS last, 0 AS ahead
    UNION ALL
    SELECT pg_get_serial_sequence('callboard_sessions', 'session')::regclass,
        (SELECT max(session) FROM callboard_sessions), 0
    UNION ALL
    SELECT pg_get_serial_sequence('callboard_news', 'n')::regclass, (SELECT max(n) FROM callboard_news), 0
    UNION ALL
    SELECT 'callboard_hands_n'::regclass, greatest(?1::bigint, (SELECT max(hand) FROM callboard_hands)),
        ?2::bigint) AS s
WHERE s.last > coalesce(pg_sequence_last_value(s.name), 0)

-- name: lock
SELECT pg_advisory_xact_lock(7241990613255042)

-- name: set
SELECT setval(?1::text::regclass, ?2::bigint)
