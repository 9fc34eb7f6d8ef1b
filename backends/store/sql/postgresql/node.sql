-- name: know_queue
INSERT INTO callboard_queues (queue) SELECT t.queue FROM unnest(?1::text[]) AS t (queue) ON CONFLICT DO NOTHING
