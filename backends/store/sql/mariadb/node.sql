-- name: beat
UPDATE callboard_sessions {by PRIMARY} SET counter = counter + 1 WHERE session = ?1 AND ended_ms IS NULL;
SELECT node FROM callboard_sessions WHERE session = ?1 AND ended_ms IS NULL

-- Of a row that is there nothing is locked: INSERT IGNORE alone would share it, and who then changes it deadlocks.
-- name: know_queue
INSERT IGNORE INTO callboard_queues (queue)
SELECT ?1 FROM dual WHERE NOT EXISTS (SELECT 1 FROM callboard_queues WHERE queue = ?1)

-- name: live_of_node
SELECT session, boot_id, host, pid, ttl_s FROM callboard_sessions WHERE live_node = ? FOR UPDATE

-- A hand that another act held meanwhile is looked at again once it is ours: so its state stands outside, too.
-- name: assigned_jobs
SELECT {part taken} FROM (
    SELECT own.pack, own.queue, own.epoch, own.hand FROM (
        SELECT m.pack, m.hand, sum(length(b.bodies)) OVER (ORDER BY m.epoch, m.hand) - length(b.bodies) AS ahead
        FROM callboard_hands m {by callboard_hands_session} {beside callboard_packs b pack = m.pack}
        WHERE m.session = ?1 AND m.taken_ms IS NULL AND m.queue {texts ?2}) AS placed
    STRAIGHT_JOIN callboard_hands own {by PRIMARY} ON own.pack = placed.pack
    WHERE placed.ahead < ?3 AND own.hand = placed.hand AND own.taken_ms IS NULL
    ORDER BY placed.pack {part all} {lock}) AS h
{part taken_joins}

-- name: take
UPDATE callboard_hands {by PRIMARY} SET taken_ms = ? WHERE pack {ints ?}

-- name: mark
UPDATE callboard_hands {by PRIMARY} SET started_ms = ? WHERE pack {ints ?} AND started_ms IS NULL
