-- name: know_queue
INSERT INTO callboard_queues (queue) SELECT t.queue FROM unnest(?1::text[]) AS t (queue) ON CONFLICT DO NOTHING

-- Advisory locks for a session's ranges in some batches, taken in the given order. The table's OID separates stores.
-- name: turns
SELECT pg_advisory_xact_lock(to_regclass('callboard_hands')::oid::integer, t.turn::integer)
FROM unnest(?1::bigint[]) AS t (turn)
