-- Return the counts of these queues or, for false, of all.
-- Queue = {assigned, running, failed, completed, cancelled, paused, depth, aging}.
local function counts_of(names)
  local out = {}
  if not names then
    names = CALL('SMEMBERS', P .. 'queues')
    table.sort(names)
  end
  for i, name in ipairs(names) do
    local v = CALL('HMGET', P .. 'q:' .. name, 'assigned', 'running', 'failed', 'completed', 'cancelled', 'paused',
      'depth', 'aging')
    out[i] = {name, jobs_in(name, DELAYED, WAITING), jobs_in(name, READY), tonumber(v[Queue.assigned] or '') or 0,
      tonumber(v[Queue.running] or '') or 0, tonumber(v[Queue.failed] or '') or 0,
      tonumber(v[Queue.completed] or '') or 0, tonumber(v[Queue.cancelled] or '') or 0, v[Queue.paused] == '1',
      tonumber(v[Queue.depth] or '') or -1, tonumber(v[Queue.aging] or '') or -1}
  end
  return out
end
