-- Direct dispatch: a push assigns its one ready job by the waiting leader's rule; see core/leader/direct_dispatch.py.
-- `SUSPECT` is the fraction of a session's TTL for which its node may be silent. To save time, the functions are
-- defined only if a leader waits.
local standing, give
if STORE[5] == '1' then
  -- Return the target for a queue that the leader saw empty: {epoch, session, id, pool, hand, named, bell}. `id` and
  -- `named` are the session and assignment numbers as text. Return nil if the rule no longer applies.
  function standing(name, order)
    -- Return true if the pool serves the queue and holds fewer jobs than its capacity and than `most`. An idle session
    -- skips the count, which may span a thousand queues. HLEN fails on a wrong key type before anything is written.
    local function has_room(session, data, pool, most)
      local key, hands = P .. 's:' .. session, P .. 'hands:' .. session
      local holds = CALL('HLEN', hands) + CALL('HLEN', hands .. ':new') > 0
      local fine, pools = pcall(cmsgpack.unpack, data or '')
      for _, of in ipairs(fine and type(pools) == 'table' and pools or {}) do
        if of[1] == pool then
          local names, held, serves = {}, 0, false
          for i, share in ipairs(of[2]) do
            if holds then names[i] = share[1] end
            serves = serves or share[1] == name
          end
          for i = 1, #names, 1000 do
            for _, n in pairs(CALL('HMGET', key .. ':q', unpack(names, i, math.min(i + 999, #names)))) do
              held = held + (tonumber(n or '') or 0)
            end
          end
          return serves and held < math.min(most, of[4])
        end
      end
      return false
    end

    local epoch, session, pool, most = unpack(cmsgpack.unpack(order))
    if epoch ~= tonumber(STORE[3]) then return nil end
    if CALL('EXISTS', P .. 'waits:' .. name, P .. 'waits:' .. LINE_ALONE .. name) > 0 then return nil end  -- some are ready
    local id = exactly(session)  -- once: `..` is slow on numbers
    local s = CALL('HMGET', P .. 's:' .. id, 'node', 'pools', 'alone', 'heard', 'ttl')
    local silent = NOW - (tonumber(s[4] or '') or 0)
    if not s[1] or (tonumber(s[3] or '') or 0) > 0 or silent < 0 or silent >= SUSPECT * (tonumber(s[5] or '') or 0)
      or CALL('HEXISTS', P .. 'notes:draining', s[1]) == 1 then return nil end
    if not has_room(id, s[2], pool, most) then return nil end
    local bell = P .. 'bell:given-' .. id .. '-' .. pool
    local heard = redis.pcall('PUBSUB', 'NUMSUB', bell)  -- this user may not be allowed to ask
    if heard.err or (tonumber(heard[2]) or 0) < 1 then return nil end
    CALL('HLEN', P .. 'moved')  -- as above
    local hand = (tonumber(STORE[6]) or 0) + 1
    return {epoch = epoch, session = session, id = id, pool = pool, hand = hand, named = exactly(hand), bell = bell}
  end

  -- Write the new job's running assignment through `put`. Return the payload for its node; see handing.lua.
  function give(put, to, queue, run, data, body, keep)
    put('HSET', P .. 'hands:' .. to.id, to.named,
      cmsgpack.pack({to.epoch, queue, to.pool, NOW, NOW, 0, run, keep}))
    put('HSET', P .. 'moved', cut(run, 1, 18), cmsgpack.pack({to.session, to.hand}))
    put('HINCRBY', P .. 's:' .. to.id .. ':q', queue, '1')
    put('HINCRBY', P .. 'q:' .. queue, 'running', '1')
    return cmsgpack.pack({run, to.epoch, to.hand, data, #body > INLINE_MAX and {false, '', body}})
  end
end
