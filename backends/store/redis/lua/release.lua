-- needs: changing, pools
-- A: {epoch or 0 for the node itself, owner, session, counter or -1, reason}.
-- Ends a session and releases its jobs atomically, so that none is stranded.
if A[1] > 0 and not leads(A[1], A[2]) then return stale() end
if A[1] < 0 then return stale() end
local session = A[3]
local key = P .. 's:' .. session
local s = CALL('HMGET', key, 'node', 'counter', 'pools')
if not s[1] then return answer(0, 0, {}, true, 0) end
if A[4] >= 0 and tonumber(s[2] or '') ~= A[4] then return answer(0, 0, {}, false, 0) end

-- As `stops` in core/lifecycle.py: a stopping node reports no slots.
local pools, planned = pools_of(s[3]), false
for _, pool in ipairs(pools) do
  planned = pool[3] == 0
  if not planned then break end
end
local err = cmsgpack.pack(planned and {'Interrupted', 'node ' .. s[1] .. ' stopped before the job was done', ''}
  or {'NodeLost', 'node ' .. s[1] .. ' was lost: ' .. A[5], ''})
local handed_back, lost, doubted, quarantined = 0, 0, 0, {}

local function release(r)
  local event = release_event(r, planned)
  local ran = r.state == RUNNING and r.started > 0 and event ~= E_HAND_BACK
  if not move(r, event, 0, err) then return end
  if event == E_QUARANTINE then quarantined[#quarantined + 1] = r.id end
  if event == E_DOUBT then
    doubted = doubted + 1
  elseif ran then
    lost = lost + 1
  else
    handed_back = handed_back + 1
  end
end

for _, state in ipairs({ASSIGNED, RUNNING}) do
  for _, r in ipairs(singly(jobs_of(runs_in(hands_of(session, state))))) do
    if r.session == session and is_held(r.state) then release(r) end
  end
end
RINGS['session-' .. session] = true
flush()
CALL('DEL', key, key .. ':q', key .. ':stop', hands_key(session, ASSIGNED), hands_key(session, RUNNING))
redis.pcall('HDEL', P .. 'more', 'hands:' .. session, 'hands:' .. session .. ':new')  -- left by unreadable rows
if STORE[8] then redis.pcall('ZREM', P .. 'changed', session) end
if CALL('HGET', P .. 'sessions', s[1]) == tostring(session) then CALL('HDEL', P .. 'sessions', s[1]) end
wake(true)
return answer(handed_back, lost, quarantined, true, doubted)
