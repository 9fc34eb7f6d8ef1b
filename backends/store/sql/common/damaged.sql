-- If the id was corrupted after the push, the unique key is held by an id that no job has.
-- name: free_keys
DELETE FROM callboard_keys WHERE id = (SELECT id FROM callboard_packs WHERE pack = ?1)
    OR (unique_key = (SELECT unique_key FROM callboard_packs WHERE pack = ?1)
        AND (SELECT min(p.at) FROM callboard_packs p WHERE p.id = callboard_keys.id) IS NULL)

-- name: mend
UPDATE callboard_packs SET id = ?, name = ?, options = ? WHERE pack = ?

-- A damaged isolated job can't be found by id. In the ordinary list it is taken, and then fails permanently.
-- name: not_alone
UPDATE callboard_waits {by callboard_waits_pack} SET line = ?1 WHERE pack = ?2 AND till = ?4 AND line = ?3

-- Deletes an expiry entry whose job is not waiting. An entry rewritten since has another version.
-- name: drop_expiry
DELETE FROM callboard_notes WHERE id = ? AND kind = 'expires' AND version = ?
