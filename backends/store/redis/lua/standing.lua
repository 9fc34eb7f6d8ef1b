-- A lone job that its push gives away, by the order that a waiting leader left: see core/leading/standing.py. `SUSPECT` is the
-- share of a session's ttl for which its node may be silent. Where no leader waits, this makes no functions: it
-- takes time.
local standing, given
if STORE[5] == '1' then
  -- Returns who gets the next job of a queue that the leader saw empty: the key of its session, what its row says of the
  -- run, the token's number, and what is rung. Returns nil where the order does not hold, or something of it does not.
  function standing(name, order)
    -- Whether the session's pool serves the queue, and holds fewer jobs than it may, and than `most`. Where the session
    -- holds nothing, a pool of a thousand queues need not be counted. SCARD fails where that is no set, before anything
    -- is written.
    local function has_room(key, data, pool, most)
      local holds = CALL('SCARD', key .. ':r') + CALL('SCARD', key .. ':a') > 0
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
    if CALL('ZCARD', P .. 'ready:' .. name) + CALL('ZCARD', P .. 'alone:' .. name) > 0 then return nil end
    local key = P .. 's:' .. session
    local s = CALL('HMGET', key, 'node', 'pools', 'alone', 'heard', 'ttl')
    local silent = NOW - (tonumber(s[4] or '') or 0)
    if not s[1] or (tonumber(s[3] or '') or 0) > 0 or silent < 0 or silent >= SUSPECT * (tonumber(s[5] or '') or 0)
      or CALL('HEXISTS', P .. 'notes:draining', s[1]) == 1 then return nil end
    if not has_room(key, s[2], pool, most) then return nil end
    local topic = 'given-' .. session .. '-' .. pool
    local heard = redis.pcall('PUBSUB', 'NUMSUB', P .. 'bell:' .. topic)  -- this user may not be allowed to ask
    if heard.err or (tonumber(heard[2]) or 0) < 1 then return nil end
    local seq = (tonumber(STORE[6] or '') or 0) + 1
    return key, struct.pack('<I4I4I8I8I8I8', session, epoch, seq, NOW, NOW, 0), string.format('%.0f', seq), topic
  end

  -- The row of a job that was to be ready, as one that runs.
  function given(row, run)
    return string.char(ROW_VERSION, RUNNING, 0) .. cut(row, 4, 21) .. run .. cut(row, 62)
  end
end
