-- name: lock_queues
SELECT queue, paused FROM callboard_queues {by PRIMARY} WHERE queue {texts ?} AND {part no_scan paused}
ORDER BY queue {lock}

-- name: lock_sessions
SELECT session FROM callboard_sessions {by PRIMARY} WHERE session {ints ?} AND {part no_scan counter}
ORDER BY session {lock}
