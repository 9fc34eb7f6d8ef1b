-- name: know_queue
INSERT INTO callboard_queues (queue) SELECT t.queue FROM unnest(?1::text[]) AS t (queue) ON CONFLICT DO NOTHING

-- Locks that stand for a session's runs of some packs, in the order given. The table's number tells stores apart.
-- name: turns
SELECT pg_advisory_xact_lock(to_regclass('callboard_hands')::oid::integer, t.turn::integer)
FROM unnest(?1::bigint[]) AS t (turn)
