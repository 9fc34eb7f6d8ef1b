-- needs: wait_lists, views, kv_row, quiet_writes
-- Arg = {epoch, owner}. Returns the sessions, whether a job is ready, ms until the next is due or expires (or -1),
-- whether any are unroutable, the version of the schedules' guard, the change number or 0, the time and the digest.
if not leads(A[Arg.epoch], A[Arg.owner]) then return stale() end
local ready, due = false, nil
for _, key in ipairs({'waits:' .. LIST_DELAYED, 'notes:expires:in:'}) do
  local at = tonumber(CALL('ZRANGE', P .. key, 0, 0, 'WITHSCORES')[Scored.score] or '')
  if at then due = math.min(due or at, at) end
end
for _, name in ipairs(CALL('SMEMBERS', P .. 'queues')) do
  ready = ready or (CALL('HGET', P .. 'q:' .. name, 'paused') ~= '1' and jobs_in(name, READY) > 0)
end

local guard = read_entry(CALL('HGET', P .. 'notes:guard', 'cron'))
local entries = guard and exactly(guard[Entry.version]) or ''
return reply(views(), ready, due and math.max(0, due - NOW) or -1, #wait_lists_of(LIST_UNROUTABLE, 1) > 0, entries,
  STORE[Store.tracked_since] and WRITES or 0, NOW, poll_digest())
