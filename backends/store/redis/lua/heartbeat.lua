-- needs: reading, queues, pools, kv_row, quiet_writes
-- Arg = {session, pools, is_heartbeat, status (or false)}. Status = {boot_id, data, member_ttl_ms}.
local key = P .. 's:' .. A[Arg.session]
local node, pools, counter = unpack(CALL('HMGET', key, 'node', 'pools', 'counter'))
if not node then return refuse('session', A[Arg.session]) end

local desired, cancels = {}, {}
local names = A[Arg.is_heartbeat] and {'*', '/held', node} or {}
for i, packed in ipairs(fields(P .. 'notes:desired', names)) do  -- undecoded: core/execution/slots.py reads them
  local row = read_entry(packed)
  if row then desired[#desired + 1] = {names[i], row[Entry.data]} end
end
for _, r in ipairs(jobs_of(A[Arg.is_heartbeat] and CALL('SMEMBERS', key .. ':stop') or {})) do
  if r and r.state == RUNNING and r.session == A[Arg.session] and has(r.flags, CANCEL) then
    cancels[#cancels + 1] = {r.id, r.epoch, r.assignment, r.offset}
  end
end
local draining = CALL('HEXISTS', P .. 'notes:draining', node) == 1
local waiting, running = size_of(assignments_key(A[Arg.session], ASSIGNED), 'HLEN'),
  size_of(assignments_key(A[Arg.session], RUNNING), 'HLEN')
local status = A[Arg.status]
local member = status and status[Status.member_ttl_ms] > 0
  and read_entry(CALL('HGET', P .. 'notes:member', status[Status.boot_id]))

if pools == A[Arg.pools] then
  wrote_quietly()
else
  local more = raised(key, A[Arg.pools])
  check(P .. 'queues', 'set')
  wrote()
  replace_pools(A[Arg.session], A[Arg.pools])
  if more then wake(true) end
end
if not A[Arg.is_heartbeat] then return reply() end
CALL('HSET', key, 'counter', exactly((tonumber(counter) or 0) + 1), 'heard', NOW)
if status then put_entry('status', status[Status.boot_id], NOW, status[Status.data]) end
if member then put_entry('member', status[Status.boot_id], NOW + status[Status.member_ttl_ms], member[Entry.data]) end
return reply(desired, draining, cancels, waiting, running)
