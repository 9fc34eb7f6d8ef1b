-- MySQL runs no compound statement outside a stored program, so the client polls.
-- name: wait

-- The rows that MariaDB's `wait` returns.
-- name: sent_and_callers
SELECT topic, rung, sender FROM callboard_bells WHERE topic {texts ?}
UNION ALL SELECT '', ({part pushed_by_callers}), ''
