-- needs only: quick
-- The fast path for one job that is due, without a unique key, a sequential id or other side effects. It writes the same
-- bytes as `push` for half the work. If `push` is needed, it returns 0 and writes nothing.
-- A: {store id, most jobs of a queue that may wait or run, aging in ms, queue, priority, name, options, result TTL}, and
-- for a job that awaits admission its key spec, wait list and position relative to now.
-- ARGV[3]: the job's id. ARGV[4]: its body.
-- Returns the store's write count, negated if the leader was notified.
local NAME, ID, BODY = A[4], ARGV[3], ARGV[4]
local q = CALL('HMGET', P .. 'q:' .. NAME, 'aging', 'depth', 'idle', 'paused', 'order')
local GATE, LIST = A[9], A[10]
local line = P .. (GATE and 'asks:' or 'waits:') .. NAME
-- A queue with a job or a dispatch rule is already registered.
if CALL('ZCARD', line) == 0 and not q[5] and CALL('SISMEMBER', P .. 'queues', NAME) == 0 then return 0 end
-- the total bounds each queue
local counts = q[2] or CALL('HLEN', P .. 'packs') + (tonumber(STORE[8] or '') or 0) >= A[2]
local rings = STORE[5] == '1' and q[3] ~= '0' and q[4] ~= '1' and not GATE  -- the leader waits, and saw the queue empty
if counts then
  -- with: lines
  local waiting, held = jobs_in(NAME, READY, DELAYED, WAITING), CALL('HMGET', P .. 'q:' .. NAME, 'assigned', 'running')
  if waiting + (tonumber(held[1]) or 0) + (tonumber(held[2]) or 0) >= A[2] then return 0 end
  if q[2] and waiting >= (tonumber(q[2]) or 0) then return 0 end
end

local format = string.format  -- faster than Redis's own conversion of numbers
local WHOLE_NUMBER = format('%d', 2 ^ 40) == '1099511627776' and '%d' or '%.0f'  -- as in `base`
local to, give_away
if rings and q[5] then
  local function exactly(number) return format(WHOLE_NUMBER, number) end
  -- with: standing
  to, give_away = standing(NAME, q[5]), give
end

local pack, apart = (tonumber(STORE[4]) or 0) + 1, #BODY > INLINE_MAX
local number = format('%014d', pack)
local run = number .. '00000001' .. ID
local data = cmsgpack.pack({pack, 0, 1, NAME, A[6], A[5], GATE and 0 or NOW, NOW, 0, '', GATE or false, A[7], LIST or '',
  apart and #BODY or BODY})

-- Only the first write may fail: if memory is full, or `bodies` is not a hash.
if GATE then  -- these fail for a key of another type
  CALL('ZCARD', P .. 'waits')
  CALL('ZCARD', P .. 'waits:' .. LIST)
  CALL('ZCARD', P .. 'told')
end
if apart then
  if CALL('HEXISTS', P .. 'packs', ID) == 1 then return 0 end
  CALL('HSET', P .. 'bodies', number .. '0000', BODY)
end
if CALL('HSETNX', P .. 'packs', ID, data) == 0 then return 0 end
local writes, ref = format(WHOLE_NUMBER, WRITES + 1), format('%d', pack)
if GATE then  -- as `line_up` and `put_news` in `insert`
  local n, place = (tonumber(STORE[9]) or 0) + 1, format('%.0f', NOW + A[11])
  local news = format('%.0f', n)
  CALL('HSET', KEYS[1], 'writes', writes, 'ref', ref, 'news', news)
  CALL('ZADD', P .. 'waits', '0', LIST)
  CALL('ZADD', P .. 'waits:' .. LIST, place, run)
  CALL('ZADD', line, '0', run)
  CALL('ZADD', P .. 'told', news, cmsgpack.pack({n, '~', WAITING, '1 ' .. place .. ' ' .. LIST}))
  CALL('PUBLISH', P .. 'bell:flows', '')
  return WRITES + 1
end
if to then
  CALL('HSET', KEYS[1], 'writes', writes, 'ref', ref, 'hand', to.named)
  local told = give_away(CALL, to, NAME, run, data, BODY, A[8])
  if STORE[7] then redis.pcall('ZADD', P .. 'changed', WRITES + 1, to.session) end  -- as `note` in `pools`
  CALL('PUBLISH', to.bell, told)
  return WRITES + 1
end
CALL('HSET', KEYS[1], 'writes', writes, 'ref', ref)
local rank = A[5] == 0 and format(WHOLE_NUMBER, NOW) or format('%.0f', NOW - A[5] * (tonumber(q[1]) or A[3]))
CALL('ZADD', line, rank, run)
if not rings then return WRITES + 1 end
CALL('HSET', P .. 'q:' .. NAME, 'idle', '0')
CALL('HSET', KEYS[1], 'waiting', '0')
CALL('PUBLISH', P .. 'bell:leader', '')
return -WRITES - 1
