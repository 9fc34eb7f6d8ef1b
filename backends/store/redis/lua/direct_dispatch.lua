-- Direct dispatch: a push assigns its one ready job by the waiting leader's rule; see core/leader/direct_dispatch.py.
-- `SUSPECT` is the fraction of a session's TTL for which its node may be silent. To save time, the functions are
-- defined only if a leader waits.
local dispatch_target, dispatch
if STORE[Store.leader_waiting] == '1' then
  -- Return the number of jobs that a pool holds, if it serves the queue and has capacity. An idle session skips the
  -- count, which may span a thousand queues. HLEN fails on a wrong key type before anything is written.
  local function held_by(session, data, pool, name)
    local key, assignments = P .. 's:' .. session, P .. 'hands:' .. session
    local holds = CALL('HLEN', assignments) > 0 or CALL('HLEN', assignments .. ':new') > 0
    local ok, pools = pcall(cmsgpack.unpack, data or '')
    for _, found in ipairs(ok and type(pools) == 'table' and pools or {}) do
      if found[Pool.name] == pool then
        local names, held, serves = {}, 0, false
        for i, share in ipairs(found[Pool.shares]) do
          if holds then names[i] = share[Share.queue] end
          serves = serves or share[Share.queue] == name
        end
        for i = 1, #names, 1000 do
          for _, n in pairs(CALL('HMGET', key .. ':q', unpack(names, i, math.min(i + 999, #names)))) do
            held = held + (tonumber(n or '') or 0)
          end
        end
        return serves and held < found[Pool.capacity] and held
      end
    end
    return false
  end

  -- Return the session, name and most jobs of the rule's pool whose node runs the fewest jobs for the pool's size.
  -- That takes one command for each pool. Its exact load would take three, so only the chosen pool's is counted.
  local function least_loaded(rule)
    local best, lowest = 2, math.huge
    for at = 2, #rule > 4 and #rule or 0, 3 do
      local load = CALL('HLEN', P .. 'hands:' .. exactly(rule[at])) / rule[at + 2]
      if load < lowest then best, lowest = at, load end
      if load == 0 then break end
    end
    return unpack(rule, best, best + 2)
  end

  -- Return the target for a queue that the leader saw empty, or nil if the rule no longer applies. Its `id` and `field`
  -- are the session and assignment numbers as text.
  function dispatch_target(name, stored)
    local rule = cmsgpack.unpack(stored)
    local epoch = unpack(rule)
    if epoch ~= tonumber(STORE[Store.epoch]) then return nil end
    -- Some are ready.
    if CALL('EXISTS', P .. 'waits:' .. name, P .. 'waits:' .. LIST_ISOLATED .. name) > 0 then return nil end
    local session, pool, most = least_loaded(rule)
    local id = exactly(session)  -- once: `..` is slow on numbers
    -- Session = {node, pools, isolated, last_heartbeat, ttl}
    local s = CALL('HMGET', P .. 's:' .. id, 'node', 'pools', 'alone', 'heard', 'ttl')
    local silent = NOW - (tonumber(s[Session.last_heartbeat] or '') or 0)
    if not s[Session.node] or (tonumber(s[Session.isolated] or '') or 0) > 0 or silent < 0
      or silent >= SUSPECT * (tonumber(s[Session.ttl] or '') or 0)
      or CALL('HEXISTS', P .. 'notes:draining', s[Session.node]) == 1 then
      return nil
    end
    local held = held_by(id, s[Session.pools], pool, name)
    if not held or held >= most then return nil end
    local topic = P .. 'bell:given-' .. id .. '-' .. pool
    local subscribers = redis.pcall('PUBSUB', 'NUMSUB', topic)  -- this user may not be allowed to ask
    if subscribers.err or (tonumber(subscribers[NumSub.count]) or 0) < 1 then return nil end
    CALL('HLEN', P .. 'moved')  -- as above
    local assignment = (tonumber(STORE[Store.last_assignment]) or 0) + 1
    return {epoch = epoch, session = session, id = id, pool = pool, assignment = assignment,
      field = exactly(assignment), topic = topic}
  end

  -- Write the new job's running assignment through `put`. Return the payload for its node; see delivery.lua.
  function dispatch(put, to, queue, range, data, body, ttl)
    put('HSET', P .. 'hands:' .. to.id, to.field, cmsgpack.pack({to.epoch, queue, to.pool, NOW, NOW, 0, range, ttl}))
    put('HSET', P .. 'moved', cut(range, KEY_CHARS), cmsgpack.pack({to.session, to.assignment}))
    put('HINCRBY', P .. 's:' .. to.id .. ':q', queue, '1')
    put('HINCRBY', P .. 'q:' .. queue, 'running', '1')
    return cmsgpack.pack({range, to.epoch, to.assignment, data, #body > INLINE_MAX and {false, '', body}})
  end
end
