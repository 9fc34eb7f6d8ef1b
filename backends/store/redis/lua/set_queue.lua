-- needs: changing
-- A: {queue, paused, whether to set paused, {depth or -1, aging in ms or -1} or {}}. Waiting jobs keep their rank.
local key = P .. 'q:' .. A[1]
if A[2] then
  for _, session in ipairs(CALL('HVALS', P .. 'sessions')) do
    for _, r in ipairs(singly(jobs_of(runs_in(hands_of(session, ASSIGNED, A[1]))))) do move(r, E_WITHDRAW) end
  end
end
if A[3] then flush() else wrote() end
for field, value in pairs({depth = A[4][1], aging = A[4][2]}) do
  if value < 0 then CALL('HDEL', key, field) else CALL('HSET', key, field, value) end
end
CALL('SADD', P .. 'queues', A[1])
if not A[3] then return answer() end
CALL('HSET', key, 'paused', A[2] and '1' or '0')
queue_of(A[1]).paused = A[2]
ring('nodes')
wake(true)
return answer()
