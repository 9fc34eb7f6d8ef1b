-- needs: lines, views, note_row
-- A: {epoch, owner}. Returns the sessions, whether a job is ready, ms until the next is due or expires (or -1), whether
-- any are unroutable, the version of the schedules' guard, and the change number or 0.
if not leads(A[1], A[2]) then return stale() end
local ready, due = false, nil
for _, key in ipairs({'waits:' .. LINE_LATER, 'notes:expires:in:'}) do
  local at = tonumber(CALL('ZRANGE', P .. key, 0, 0, 'WITHSCORES')[2] or '')
  if at then due = math.min(due or at, at) end
end
for _, name in ipairs(CALL('SMEMBERS', P .. 'queues')) do
  ready = ready or (CALL('HGET', P .. 'q:' .. name, 'paused') ~= '1' and jobs_in(name, READY) > 0)
end

local guard = note_row(CALL('HGET', P .. 'notes:guard', 'cron'))
local entries = guard and exactly(guard[1]) or ''
return answer(views(), ready, due and math.max(0, due - NOW) or -1, #lines_of(LINE_SHELF, 1) > 0, entries,
  STORE[8] and WRITES or 0)
