-- name: by_ids
(SELECT p.pack, CAST(substr(t.value, 1, 4) AS SIGNED) AS place
    FROM {each texts ?1} {beside callboard_packs p id = substr(t.value, 5)}
    WHERE CAST(substr(t.value, 1, 4) AS SIGNED) < coalesce(p.jobs, 0)) AS j

-- Always true for $1, a numeric column outside the key. A statement that reads only the key would scan the whole index
-- of a table that seems small, despite FORCE INDEX, and wait for locks on unrelated rows.
-- name: no_scan
abs($1) >= 0
