-- needs: reading, queues, pools, note_row
-- A: {session, pools, whether it is a heartbeat}.
local key = P .. 's:' .. A[1]
local node = CALL('HGET', key, 'node')
if not node then return refuse('session', A[1]) end

local desired, cancels = {}, {}
for _, name in ipairs(A[3] and {'*', node} or {}) do  -- undecoded: core/kv/slots.py reads them
  local row = note_row(CALL('HGET', P .. 'notes:desired', name))
  if row then desired[#desired + 1] = {name, row[4]} end
end
for _, r in ipairs(jobs_of(A[3] and CALL('SMEMBERS', key .. ':stop') or {})) do
  if r and r.state == RUNNING and r.session == A[1] and has(r.flags, CANCEL) then
    cancels[#cancels + 1] = {r.id, r.epoch, r.hand, r.place_in_hand}
  end
end
local draining = CALL('HEXISTS', P .. 'notes:draining', node) == 1
local waiting, running = size_of(hands_key(A[1], ASSIGNED), 'HLEN'), size_of(hands_key(A[1], RUNNING), 'HLEN')
local more = raised(key, A[2])
check(P .. 'queues', 'set')

wrote()
replace_pools(A[1], A[2])
if A[3] then
  CALL('HINCRBY', key, 'counter', 1)
  CALL('HSET', key, 'heard', NOW)
end
if more then wake(true) end
if not A[3] then return answer() end
return answer(desired, draining, cancels, waiting, running)
