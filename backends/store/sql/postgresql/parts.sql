-- See notes.sql.
-- name: progress
callboard_notes n WHERE n.id = p.id AND n.kind || '' = 'progress'

-- Drawn after the sort, so in the jobs' order. Numbers that are not given are never used.
-- name: next_hand
nextval('callboard_hands_n')
