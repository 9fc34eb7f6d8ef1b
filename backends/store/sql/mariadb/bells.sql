-- Run after a commit: whoever commits before the leader looks is seen by it, whoever commits later sees that it waits.
-- A plain SELECT, for in a compound statement it would wait for rows that others have locked.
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

-- name: ring
INSERT INTO callboard_bells (topic, rung, sender, rung_s) VALUES ?
{upsert rung sender rung_s}

-- name: rung
SELECT topic, rung, sender FROM callboard_bells WHERE topic {texts ?}

-- name: drop_old
DELETE FROM callboard_bells WHERE rung_s < unix_timestamp() - ?

-- name: drop_all
DELETE FROM callboard_bells

-- The server looks by itself, ?4 times, with ?5 seconds before each, until one of the topics ?1 is rung by another than
-- ?3 (?2 are the rings that are known). Each ?7 looks it sees what callers' own transactions have pushed, and ends when
-- that is not ?6 any more (NULL: nobody asks). It counts its looks, for its clock may be set, and sleeps in a statement
-- of its own, for what a statement reads is locked while it lasts.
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
