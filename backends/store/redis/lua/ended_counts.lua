-- needs: wait_lists
-- Arg = {by_queue}. Returns the time, the stored finished and failed jobs and, if asked, for each queue its name, the
-- jobs that have ever finished and its failed jobs. Queue = {completed, cancelled, wrappers, failed}.
local queues = {}
for i, name in ipairs(A[Arg.by_queue] and CALL('SMEMBERS', P .. 'queues') or {}) do
  local v = CALL('HMGET', P .. 'q:' .. name, 'completed', 'cancelled', 'wrappers', 'failed')
  queues[i] = {name, (tonumber(v[Queue.completed]) or 0) + (tonumber(v[Queue.cancelled]) or 0)
    + (tonumber(v[Queue.wrappers]) or 0), tonumber(v[Queue.failed]) or 0}
end
return reply(NOW, size_of(P .. 'over:completed') + size_of(P .. 'over:cancelled'), CALL('ZCARD', P .. 'over:failed'),
  queues)
