"""The jobs of a SQL store, read without callboard."""

JOBS = """(
    SELECT p.pack, p.id, p.queue, h.session, h.started_ms, coalesce(l.losses, 0) AS losses, l.error,
        CASE WHEN w.line = '/later' OR w.line LIKE '/shelf %' OR w.line LIKE '/wait %' THEN 0
            WHEN w.line IS NOT NULL THEN 1
            WHEN h.taken_ms IS NOT NULL THEN 3
            WHEN h.hand IS NOT NULL THEN 2
            ELSE e.state END AS state,
        coalesce(l.attempts, CASE WHEN e.state = 4 AND e.hand IS NOT NULL THEN 1 ELSE 0 END) AS attempts,
        coalesce(h.epoch, e.epoch, l.epoch) AS epoch,
        coalesce(h.hand * 4096, e.hand * 4096 + e.hand_place, l.hand * 4096 + l.hand_place) AS seq
    FROM callboard_packs p
    LEFT JOIN callboard_waits w ON w.pack = p.pack
    LEFT JOIN callboard_hands h ON h.pack = p.pack
    LEFT JOIN callboard_ends e ON e.pack = p.pack
    LEFT JOIN callboard_lives l ON l.pack = p.pack) AS jobs"""
"""To stand behind FROM: a row for each job. Those that wait for other jobs or for limits count as delayed."""

MISPLACED = """
    SELECT p.id FROM callboard_packs p WHERE 1 <>
        (SELECT count(*) FROM callboard_waits w WHERE w.pack = p.pack)
        + (SELECT count(*) FROM callboard_hands h WHERE h.pack = p.pack)
        + (SELECT count(*) FROM callboard_ends e WHERE e.pack = p.pack)"""
"""Ids of jobs that are in no state, or in two."""
