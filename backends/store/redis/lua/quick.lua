-- The fast path's prelude, in place of `base`: checks the store's identity and reads the time. On anything unusual it
-- returns 0 and writes nothing, and the general script reports the cause.
-- ARGV[1]: {store id, ...}, shared by many calls. ARGV[2]: writes seen. ARGV[5]: now in ms, or none for the server's
-- clock.
-- Redis 6: replicate effects, as 7 always does.
if not redis.REDIS_VERSION_NUM and redis.replicate_commands then redis.replicate_commands() end
local CALL, cut, tonumber = redis.call, string.sub, tonumber
local P = cut(KEYS[1], 1, -6)
local A = cmsgpack.unpack(ARGV[1])
local DELAYED, READY, WAITING = 0, 1, 8

local STORE = CALL('HMGET', KEYS[1], 'id', 'writes', 'epoch', 'ref', 'waiting', 'hand', 'noted', 'packed',
  'news')  -- 5, 6: as in `base`
local WRITES, EPOCH, HAND = tonumber(STORE[2]) or 0, tonumber(STORE[3]) or 0, tonumber(STORE[6]) or 0
if STORE[1] ~= A[1] or not (WRITES >= tonumber(ARGV[2]) and WRITES < 2 ^ 53 and EPOCH >= 0 and EPOCH < 2 ^ 62
  and HAND >= 0 and HAND * HAND_PLACES < 2 ^ 63) then return 0 end

local NOW = tonumber(ARGV[5])
if not NOW then
  local t = CALL('TIME')
  NOW = t[1] * 1000 + t[2] / 1000
  NOW = NOW - NOW % 1
end
