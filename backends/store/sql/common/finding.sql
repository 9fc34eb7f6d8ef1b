-- A job is locked by its row in waits, hands or ends, and read by a later statement: see finding.py.
-- name: lock_waits
SELECT pack FROM callboard_waits {by callboard_waits_pack} WHERE pack {ints ?} {lock pack}

-- name: lock_hands
SELECT pack FROM callboard_hands {by callboard_hands_pack} WHERE pack {ints ?} {lock pack}

-- name: lock_ends
SELECT pack FROM callboard_ends WHERE pack {ints ?} {lock pack}

-- name: lock_waits_by_id
SELECT pack FROM callboard_waits {by callboard_waits_pack} WHERE {part named} {lock pack}

-- name: lock_hands_by_id
SELECT pack FROM callboard_hands {by callboard_hands_pack} WHERE {part named} {lock pack}

-- name: lock_ends_by_id
SELECT pack FROM callboard_ends WHERE {part named} {lock pack}

-- These leave out what others hold: who holds rows already does not wait for more of them.
-- name: try_waits
SELECT pack FROM callboard_waits {by callboard_waits_pack} WHERE pack {ints ?} {lock skip}

-- name: try_hands
SELECT pack FROM callboard_hands {by callboard_hands_pack} WHERE pack {ints ?} {lock skip}

-- name: try_ends
SELECT pack FROM callboard_ends WHERE pack {ints ?} {lock skip}

-- `pack + 0` leads to no index: that of the session is the way.
-- name: lock_hands_of
SELECT pack FROM callboard_hands {by callboard_hands_session} WHERE session = ? ORDER BY pack + 0 {lock}

-- name: rows
SELECT {part job} FROM callboard_packs p {part joins} WHERE p.pack {ints ?}

-- name: rows_by_id
SELECT {part job} FROM callboard_packs p {part joins} WHERE p.id {texts ?}

-- name: rows_of
SELECT {part job} FROM callboard_packs p {part joins}
WHERE p.pack {among SELECT pack FROM callboard_hands {by callboard_hands_session} WHERE session = ?}

-- Hands in short, all locked: whether each runs in the session, and is plain. Nothing here comes from lives.
-- name: hands
SELECT h.pack, p.id, h.epoch, h.hand, h.queue, p.options, h.session = ?2 AND h.taken_ms IS NOT NULL, h.plain
FROM (
    SELECT pack, epoch, hand, queue, session, taken_ms, plain FROM callboard_hands {by callboard_hands_pack}
    WHERE pack {ints ?1} {lock pack}) AS h
{beside callboard_packs p pack = h.pack}

-- name: states
SELECT p.id, w.line, CASE WHEN h.hand IS NULL THEN e.state WHEN h.taken_ms IS NULL THEN 2 ELSE 3 END
FROM callboard_packs p
{beside callboard_waits w pack = p.pack}
{beside callboard_hands h pack = p.pack}
{beside callboard_ends e pack = p.pack}
WHERE p.id {texts ?}
