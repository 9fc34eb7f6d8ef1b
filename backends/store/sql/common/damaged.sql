-- Where the id was spoiled later, its key is held by an id that no job has.
-- name: free_keys
DELETE FROM callboard_keys WHERE id = (SELECT id FROM callboard_packs WHERE pack = ?1)
    OR (unique_key = (SELECT unique_key FROM callboard_packs WHERE pack = ?1)
        AND (SELECT min(p.at) FROM callboard_packs p WHERE p.id = callboard_keys.id) IS NULL)

-- name: mend
UPDATE callboard_packs SET id = ?, name = ?, options = ? WHERE pack = ?

-- It is taken like the others then, and goes to the failed list; by its id it would not be found.
-- name: not_alone
UPDATE callboard_waits {by callboard_waits_pack} SET line = ?1 WHERE pack = ?2 AND till = ?4 AND line = ?3

-- A note of expiry whose job does not wait; one that was written anew since has another version.
-- name: drop_expiry
DELETE FROM callboard_notes WHERE id = ? AND kind = 'expires' AND version = ?
