-- needs: changing, pools
-- Arg = {epoch (or 0 for the node itself), owner, session, counter (or -1), reason}.
-- Ends a session and releases its jobs atomically, so that none is stranded.
if A[Arg.epoch] > 0 and not leads(A[Arg.epoch], A[Arg.owner]) then return stale() end
if A[Arg.epoch] < 0 then return stale() end
local session = A[Arg.session]
local key = P .. 's:' .. session
local s = CALL('HMGET', key, 'node', 'counter', 'pools')  -- Session = {node, counter, pools}
if not s[Session.node] then return reply(0, 0, {}, true, 0) end
if A[Arg.counter] >= 0 and tonumber(s[Session.counter] or '') ~= A[Arg.counter] then
  return reply(0, 0, {}, false, 0)
end

-- As `stops` in core/lifecycle.py: a stopping node reports no slots.
local pools, planned = pools_of(s[Session.pools]), false
for _, pool in ipairs(pools) do
  planned = pool[Pool.slots] == 0
  if not planned then break end
end
local err = cmsgpack.pack(planned
  and {'Interrupted', 'node ' .. s[Session.node] .. ' stopped before the job was done', ''}
  or {'NodeLost', 'node ' .. s[Session.node] .. ' was lost: ' .. A[Arg.reason], ''})
local released, lost, doubted, quarantined = 0, 0, 0, {}

local function release(r)
  local event = release_event(r, planned)
  local ran = r.state == RUNNING and r.started > 0 and event ~= E_RELEASE
  -- As `release_error` in core/storage/end_errors.py.
  local is_unstarted = event == E_RELEASE and (r.doubts > 0 or r.options.once) and r.started == 0
  if not move(r, event, 0, is_unstarted and '' or err) then return end
  if event == E_QUARANTINE then quarantined[#quarantined + 1] = r.id end
  if event == E_DOUBT then
    doubted = doubted + 1
  elseif ran then
    lost = lost + 1
  else
    released = released + 1
  end
end

for _, state in ipairs({ASSIGNED, RUNNING}) do
  for _, r in ipairs(single_jobs(jobs_of(ranges_in(assignments_of(session, state))))) do
    if r.session == session and is_held(r.state) then release(r) end
  end
end
TOPICS['session-' .. session] = true
flush()
CALL('DEL', key, key .. ':q', key .. ':stop', assignments_key(session, ASSIGNED), assignments_key(session, RUNNING))
redis.pcall('HDEL', P .. 'more', 'hands:' .. session, 'hands:' .. session .. ':new')  -- left by unreadable rows
if STORE[Store.tracked_since] then redis.pcall('ZREM', P .. 'changed', session) end
if CALL('HGET', P .. 'sessions', s[Session.node]) == tostring(session) then
  CALL('HDEL', P .. 'sessions', s[Session.node])
end
wake(true)
return reply(released, lost, quarantined, true, doubted)
