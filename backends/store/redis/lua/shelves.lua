-- needs: lines, values, views
-- A: {most groups, most jobs counted per group}. Returns the groups of unroutable jobs as {queue, first job's name,
-- wait list, jobs, whether the queue is paused}, then the job names that each session's node defines.
local shelves, known = {}, {}
for i, line in ipairs(lines_of(LINE_SHELF, A[1])) do
  local key, queue = P .. 'waits:' .. line, string.match(line, '^[^ ]*', #LINE_SHELF + 1)
  local pack = read_pack(CALL('HGET', P .. 'packs', cut(CALL('ZRANGE', key, 0, 0)[1] or '', 23)))
  shelves[i] = {queue, pack and pack[5] or '', line, math.min(CALL('ZCARD', key), A[2]),
    CALL('HGET', P .. 'q:' .. queue, 'paused') == '1'}
end
for i, session in ipairs(#shelves > 0 and live_sessions() or {}) do
  known[i] = {session, CALL('HGET', P .. 's:' .. session, 'known') or ''}
end
return answer(shelves, known)
