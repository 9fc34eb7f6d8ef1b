-- A lone job that its push gives away, by the order that a waiting leader left: see core/leader/direct_dispatch.py. `SUSPECT` is the
-- share of a session's ttl for which its node may be silent. Where no leader waits, this makes no functions: it
-- takes time.
local standing, give
if STORE[5] == '1' then
  -- Returns who gets the next job of a queue that the leader saw empty: {epoch, session, id, pool, hand, named, bell};
  -- `id` and `named` are session and hand as text. Returns nil where the order does not hold, or something of it
  -- does not.
  function standing(name, order)
    -- Whether the session's pool serves the queue, and holds fewer jobs than it may, and than `most`. Where the session
    -- holds nothing, a pool of a thousand queues need not be counted. HLEN fails where that is no hash, before anything
    -- is written.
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
    local id = exactly(session)  -- once: `..` takes long over a number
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

  -- Writes the hand in which a new job runs, by `put`. Returns what its node is told: see handing.lua.
  function give(put, to, queue, run, data, body, keep)
    put('HSET', P .. 'hands:' .. to.id, to.named,
      cmsgpack.pack({to.epoch, queue, to.pool, NOW, NOW, 0, run, keep}))
    put('HSET', P .. 'moved', cut(run, 1, 18), cmsgpack.pack({to.session, to.hand}))
    put('HINCRBY', P .. 's:' .. to.id .. ':q', queue, '1')
    put('HINCRBY', P .. 'q:' .. queue, 'running', '1')
    return cmsgpack.pack({run, to.epoch, to.hand, data, #body > INLINE_MAX and {false, '', body}})
  end
end
