-- Each statement forces its index, because the other index would make it wait for unrelated locked rows.
-- name: by_ids
SELECT id, version, line, place, data FROM callboard_notes {by PRIMARY} WHERE kind = ? AND id {texts ?}

-- name: versions
SELECT id, version, place FROM callboard_notes {by PRIMARY} WHERE kind = ? AND id {texts ?} ORDER BY id {lock}

-- name: claim_if_new
INSERT IGNORE INTO callboard_notes (kind, id, version, line, place, data) VALUES (?, ?, ?, ?, ?, ?)

-- name: put
INSERT INTO callboard_notes (kind, id, version, line, place, data) VALUES (?, ?, ?, ?, ?, ?)
{upsert version line place data}

-- name: put_from_feed
INSERT INTO callboard_notes (kind, id, version, line, place, data)
SELECT ?1, ?2, ?3, ?4, ?5, coalesce(w.data, ?6) FROM callboard_news w WHERE w.n = ?7
ON DUPLICATE KEY UPDATE version = ?3, line = ?4, place = ?5, callboard_notes.data = coalesce(w.data, ?6)

-- name: make_due
UPDATE callboard_notes {by PRIMARY} SET version = ?, place = ? WHERE kind = ? AND id {texts ?}

-- name: drop
{delete callboard_notes PRIMARY} WHERE g.kind = ? AND g.id {texts ?}

-- name: sweep
{delete callboard_notes callboard_notes_line} WHERE g.kind = ? AND g.line = ? AND g.place <= ?

-- name: sweep_prefix
{delete callboard_notes callboard_notes_line}
WHERE g.kind = ? AND g.line >= ? AND g.line < ? AND g.place <= ?

-- name: sweep_jobs
{delete callboard_notes callboard_notes_line} WHERE g.kind = ? AND g.line {texts ?}

-- A `Renewal` (?1 to ?3), with the new version ?4. If the term was still in force, LAST_INSERT_ID is the time.
-- name: renew_term
UPDATE callboard_notes {by PRIMARY} SET version = ?4, line = '', place = last_insert_id({part now_ms ?5}) + ?2, data = ?3
WHERE kind = 'term' AND id = 'term' AND version = ?1 AND place > {part now_ms ?5}
    AND (SELECT store_id = ?6 AND schema_version <= ?7 FROM callboard_store WHERE one = 1)
