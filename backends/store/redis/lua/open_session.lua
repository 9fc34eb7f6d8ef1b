-- needs: wait_lists, queues, pools
-- Arg = {node, boot_id, info, ttl_ms, pools, host, pid, known (digests of its job names), database}.
local held = CALL('HGET', P .. 'sessions', A[Arg.node])
if held then
  local key = P .. 's:' .. held
  local s = CALL('HMGET', key, 'boot', 'pid', 'host', 'ttl')  -- Session = {boot_id, pid, host, ttl}
  if s[Session.boot_id] and s[Session.boot_id] ~= A[Arg.boot_id] then
    return refuse('conflict', s[Session.pid] or '', s[Session.host] or '', tonumber(s[Session.ttl] or '') or 0)
  end
  if s[Session.boot_id] then
    local more = raised(key, A[Arg.pools])
    wrote()
    CALL('HINCRBY', key, 'counter', 1)
    CALL('HSET', key, 'ttl', A[Arg.ttl_ms], 'info', A[Arg.info], 'known', A[Arg.known], 'heard', NOW)
    mark_changed(held)
    replace_pools(held, A[Arg.pools])
    if more then wake(true) end
    return reply(tonumber(held))
  end
end
-- Numbers start from the time in seconds, so that none is reissued if the server loses its newest writes.
-- Each database has its own range: a session names the channel of its jobs, and all databases share the channels.
-- They stay below 1e14, from where `..` would round them.
local range = A[Arg.database] % 10000
local last = tonumber(CALL('HGET', KEYS[1], 'session') or '') or 0
if math.floor(last / 1e10) ~= range then last = 0 end  -- as in a copy from another database
local session = math.max(last + 1, range * 1e10 + math.floor(NOW / 1000))
local key = P .. 's:' .. session
local more = raised(key, A[Arg.pools])
SET.session = session
wrote()
CALL('DEL', key, key .. ':q', key .. ':stop', P .. 'hands:' .. session, P .. 'hands:' .. session .. ':new')
CALL('HSET', key, 'node', A[Arg.node], 'boot', A[Arg.boot_id], 'info', A[Arg.info], 'ttl', A[Arg.ttl_ms], 'counter', 0,
  'alone', 0, 'host', A[Arg.host], 'pid', A[Arg.pid], 'known', A[Arg.known], 'heard', NOW)
CALL('HSET', P .. 'sessions', A[Arg.node], session)
replace_pools(session, A[Arg.pools])
if more then wake(true) end
return reply(session)
