-- needs only: quick
-- One new job that may run at once, with no key, no id that counts and nothing else that others have to know. It writes what `push` would,
-- byte for byte, for half the work. What is more than that, `push` does: this returns 0, and has written nothing.
-- A: {store id, most jobs of a queue that may wait or run, aging in ms, queue, priority, name, options, how long its
-- result is kept}. ARGV[4]: its id. ARGV[5]: its body.
-- Returns how many writes the store has seen, below 0 if the leader was rung.
local NAME, ID, BODY = A[4], ARGV[4], ARGV[5]
local q = CALL('HMGET', P .. 'q:' .. NAME, 'aging', 'depth', 'idle', 'paused', 'order')
local line = P .. 'waits:' .. NAME
if CALL('ZCARD', line) == 0 and CALL('SISMEMBER', P .. 'queues', NAME) == 0 then return 0 end
local counts = q[2] or CALL('HLEN', P .. 'packs') + (tonumber(STORE[8] or '') or 0) >= A[2]  -- no queue has more than all
local rings = STORE[5] == '1' and q[3] ~= '0' and q[4] ~= '1'  -- the leader waits, and saw the queue empty
local to, give_away
if counts or (rings and q[5]) then
  -- with: lines, standing
  if counts then
    local waiting, held = jobs_in(NAME, READY, DELAYED, WAITING), CALL('HMGET', P .. 'q:' .. NAME, 'assigned', 'running')
    if waiting + (tonumber(held[1]) or 0) + (tonumber(held[2]) or 0) >= A[2] then return 0 end
    if q[2] and waiting >= (tonumber(q[2]) or 0) then return 0 end
  end
  to, give_away = rings and q[5] and standing(NAME, q[5]), give
end

local format = string.format  -- Redis takes longer over numbers
local pack, rank, apart = (tonumber(STORE[4] or '') or 0) + 1, NOW, #BODY > INLINE_MAX
if A[5] ~= 0 then rank = NOW - A[5] * (tonumber(q[1] or '') or A[3]) end
local number = format('%014d', pack)
local run = number .. '00000001' .. ID
local data = cmsgpack.pack({pack, 0, 1, NAME, A[6], A[5], NOW, NOW, 0, '', false, A[7], '', apart and #BODY or BODY})

-- The first write is the one that may fail: where memory is full, and where `bodies` is no hash.
if apart then
  if CALL('HEXISTS', P .. 'packs', ID) == 1 then return 0 end
  CALL('HSET', P .. 'bodies', number .. '0000', BODY)
end
if CALL('HSETNX', P .. 'packs', ID, data) == 0 then return 0 end
CALL('HSET', KEYS[1], 'writes', format('%.0f', WRITES + 1), 'ref', format('%d', pack))
if to then
  CALL('HSET', KEYS[1], 'hand', format('%.0f', to.hand))
  local told = give_away(CALL, to, NAME, run, data, BODY, A[8])
  if STORE[7] then redis.pcall('ZADD', P .. 'changed', WRITES + 1, to.session) end  -- as `note` in `pools`
  CALL('PUBLISH', to.bell, told)
  return WRITES + 1
end
CALL('ZADD', line, format('%.0f', rank), run)
if not rings then return WRITES + 1 end
CALL('HSET', P .. 'q:' .. NAME, 'idle', '0')
CALL('HSET', KEYS[1], 'waiting', '0')
CALL('PUBLISH', P .. 'bell:leader', '')
return -WRITES - 1
