-- needs: rows, views, note_row
-- A: {epoch, owner, the instant from which shelves begin}. Sessions; whether a job is ready; ms until the next one is due
-- or expires, or -1; whether some wait on a shelf; the version of the cron entries' guard.
if not leads(A[1], A[2]) then return stale() end
local ready, due, shelved = false, nil, false

local function comes(key)
  local first = CALL('ZRANGE', key, 0, 0, 'WITHSCORES')
  local at = tonumber(first[2] or '')
  if at and at < WAITS_FROM then due = math.min(due or at, at) end
end

for _, name in ipairs(CALL('SMEMBERS', P .. 'queues')) do
  comes(P .. 'delayed:' .. name)
  local last = CALL('ZRANGE', P .. 'delayed:' .. name, -1, -1, 'WITHSCORES')
  shelved = shelved or (tonumber(last[2] or '') or 0) >= A[3]
  ready = ready or (CALL('HGET', P .. 'q:' .. name, 'paused') ~= '1'
    and CALL('ZCARD', P .. 'ready:' .. name) + CALL('ZCARD', P .. 'alone:' .. name) > 0)
end
comes(P .. 'expiring')

local guard = note_row(CALL('HGET', P .. 'notes:guard', 'cron'))
local entries = guard and exactly(guard[1]) or ''
return answer(views(), ready, due and math.max(0, due - NOW) or -1, shelved, entries, STORE[8] and WRITES or 0)
