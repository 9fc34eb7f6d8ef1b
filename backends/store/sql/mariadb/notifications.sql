-- Runs after a commit. The leader sees any commit before its own check, and any later committer sees that it waits.
-- A plain SELECT, because inside a compound statement it would wait for locked rows.
-- name: wake
SELECT 1 FROM callboard_bell b
WHERE b.one = 1 AND b.waiting = 1 AND (
    EXISTS (SELECT 1 FROM callboard_queues q WHERE q.queue {texts ?1} AND q.idle = 1 AND q.paused = 0)
    OR (?2 = 1 AND EXISTS (
        SELECT 1 FROM callboard_counts c JOIN callboard_queues q ON q.queue = c.queue
        WHERE q.paused = 0 GROUP BY c.queue HAVING sum(c.ready) > 0)))

-- name: woken
UPDATE callboard_bell SET waiting = 0 WHERE one = 1 AND waiting = 1

-- name: missed
UPDATE callboard_queues q SET idle = 0
WHERE q.idle = 1 AND q.paused = 0 AND {part has_ready}

-- name: send
INSERT INTO callboard_bells (topic, rung, sender, rung_s) VALUES ?
{upsert rung sender rung_s}

-- name: sent
SELECT topic, rung, sender FROM callboard_bells WHERE topic {texts ?}

-- name: drop
DELETE FROM callboard_bells WHERE topic {texts ?}

-- name: drop_old
DELETE FROM callboard_bells WHERE rung_s < unix_timestamp() - ?

-- name: drop_all
DELETE FROM callboard_bells

-- Polls on the server ?4 times, sleeping ?5 seconds before each, until a sender other than ?3 notifies one of the
-- topics ?1 (?2 are the known notifications). Every ?7 polls it counts the jobs pushed in callers' own transactions,
-- and ends if that differs from ?6 (NULL disables this). It counts polls because the clock may be changed. The sleep is
-- a separate statement because a statement locks what it reads while it runs.
-- name: wait
BEGIN NOT ATOMIC
    DECLARE v_callers BIGINT DEFAULT ?6;
    looks: FOR v_look IN 1 .. ?4 DO
        DO sleep(?5);
        IF EXISTS (
            SELECT 1 FROM callboard_bells WHERE topic {texts ?1} AND rung NOT {ints ?2} AND sender <> ?3) THEN
            LEAVE looks;
        END IF;
        IF v_callers IS NOT NULL AND v_look % ?7 = 0 THEN
            SET v_callers = ({part pushed_by_callers});
            IF v_callers <> ?6 THEN LEAVE looks; END IF;
        END IF;
    END FOR;
    SELECT topic, rung, sender FROM callboard_bells WHERE topic {texts ?1}
    UNION ALL SELECT '', v_callers, '';
END
