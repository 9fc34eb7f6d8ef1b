-- needs: placing, queues, handing
-- A: {epoch, owner, isolated: {session, pool, range, queue}, assignments: {session, pool, queue, count}, the session
-- that fetches its jobs at once or 0, error for expired jobs, unroutable: {session, pool, queue, wait list, count},
-- direct dispatch rules: {session, pool, queue, most}}.
if not leads(A[1], A[2]) then return stale() end
local EPOCH, TAKE_FOR, HAND = A[1], A[5], tonumber(STORE[6]) or 0
local rooms, given = {}, {}

-- Defined lazily: few calls expire a job or assign an unroutable one.
local function mover()
  -- with: lifecycle, change
  return move
end

local function move(...)
  move = mover()
  return move(...)
end

-- Return a session's capacity and held jobs, or false if it has ended or is draining.
local function room_of(session)
  local room = rooms[session]
  if room ~= nil then return room end
  local key = P .. 's:' .. session
  local s = CALL('HMGET', key, 'node', 'pools', 'alone')
  room = false
  if s[1] and CALL('HEXISTS', P .. 'notes:draining', s[1]) == 0 then
    room = {pools = {}, held = {}, alone = (tonumber(s[3] or '') or 0) > 0}
    for _, pool in ipairs(cmsgpack.unpack(s[2])) do
      local queues = {}
      for _, share in ipairs(pool[2]) do queues[share[1]] = true end
      room.pools[pool[1]] = {queues = queues, capacity = pool[4]}
    end
    local held = CALL('HGETALL', key .. ':q')
    for i = 1, #held, 2 do
      room.held[held[i]] = tonumber(held[i + 1])
    end
  end
  rooms[session] = room
  return room
end

local function free(session, pool, queue)
  local room = room_of(session)
  local of = room and room.pools[pool]
  if not of or not of.queues[queue] or queue_of(queue).paused then return 0 end
  local n = of.capacity
  for name in pairs(of.queues) do n = n - (room.held[name] or 0) end
  return n
end

local function got(session, queue, n)
  given[session] = (given[session] or 0) + n
  local room = rooms[session]
  room.held[queue] = (room.held[queue] or 0) + n
end

local function give(r, session, pool, takes)
  touch(r)
  HAND = HAND + 1
  r.state, r.line, r.session, r.pool = takes and RUNNING or ASSIGNED, false, session, pool
  r.epoch, r.hand, r.place_in_hand, r.assigned, r.taken, r.started = EPOCH, HAND, r.first, NOW, takes and NOW or 0, 0
  if takes then
    start(r.pack)
    LEFT = LEFT - show(r.run, EPOCH, HAND, r.data, r.pack, r.life)
  end
  got(session, r.queue, r.jobs)
end

-- Assign up to n jobs from the start of a range in this wait list, as one assignment. Expired jobs are cancelled.
-- Return how many were assigned, and whether the range has left the list.
local function hand_out(r, n, line, session, pool)
  if not r or r.line ~= line or left_in(r) == 0 then return 0, true end
  if expired(r) then
    for _, job in ipairs(singly({r})) do move(job, E_EXPIRE, 0, A[6]) end
    return 0, true
  end
  n = math.min(n, left_in(r))
  if session == TAKE_FOR then n = fitting(r, n) end
  give(front(r, n), session, pool, session == TAKE_FOR)
  return n, left_in(r) == 0
end

-- Return true if an assignment leaves this `lives` row as it is: the job has not run yet.
local function never_ran(data)
  local life = read_life(data)
  return life and life[7] == 0 and life[2] == 0
end

-- Assign up to n jobs of these ranges. Hot path: a batch of one that has not run yet needs only an assignment
-- row. Return how many ranges left the list, and how many jobs were assigned.
local function hand_out_all(runs, n, session, pool, queue)
  local takes = session == TAKE_FOR
  local state, packs, ends, moved, lives = takes and RUNNING or ASSIGNED, read_runs(runs)
  local hands, moves = list_in(PUT, hands_key(session, state)), list_in(PUT, P .. 'moved')
  local head = '\152' .. cmsgpack.pack(EPOCH, queue, pool, NOW, takes and NOW or 0, 0)  -- a list of 8
  local where, heads, tails = '\146' .. cmsgpack.pack(session), {}, {}  -- a list of 2
  local moved_here = cmsgpack.pack({queue})
  local seen, plain, others, h, m = 0, 0, 0, #hands, #moves
  for i, run in ipairs(runs) do
    if (takes and LEFT <= 0) or plain + others >= n then break end
    local pack = packs[i] and glance(packs[i])
    if pack and not ends[i] and pack[3] == 1 and pack[9] == 0 and pack[4] == queue
      and (moved[i] == moved_here or not moved[i] and pack[13] == '') and (not lives[i] or never_ran(lives[i]))
      and pack[1] == tonumber(cut(run, 1, 14)) and cut(run, 15, 22) == WHOLE then
      local size, keep = #run, keep_of(run, pack)
      heads[size] = heads[size] or head .. cut(cmsgpack.pack(run), 1, -size - 1)
      tails[keep] = tails[keep] or cmsgpack.pack(keep)
      HAND, plain, h, m = HAND + 1, plain + 1, h + 2, m + 2
      hands[h - 1], hands[h] = format(WHOLE_NUMBER, HAND), heads[size] .. run .. tails[keep]
      moves[m - 1], moves[m] = cut(run, 1, 18), where .. packed_number(HAND)
      if takes then
        start(pack)
        LEFT = LEFT - show(run, EPOCH, HAND, packs[i], pack, lives[i] or false)
      end
    else
      local r = job_from(run, packs[i], read_pack(packs[i]), ends[i], moved[i], lives[i], queue)
      if not r then count_run(P .. 'waits:' .. queue, jobs_in_run(run), -1) end
      local jobs, through = hand_out(r, n - plain - others, queue, session, pool)
      others = others + jobs
      if not through then break end
    end
    seen = i
  end
  if plain > 0 then
    got(session, queue, plain)
    count_held(session, queue, state, plain)
  end
  return seen, plain + others
end

-- Return just enough ranges from index `from` for n jobs. With multi-job ranges, n ranges would be far too many.
local function first_runs(key, from, n)
  local more = more_in(key)
  if more == 0 then return CALL('ZRANGE', key, from, from + n - 1) end
  local count, runs = CALL('ZCARD', key), {}
  for i, run in ipairs(CALL('ZRANGE', key, from, from + math.ceil(n * count / (count + more)))) do
    runs[i], n = run, n - jobs_in_run(run)
    if n <= 0 then break end
  end
  return runs
end

local function give_ready(session, pool, queue, n)
  local key = P .. 'waits:' .. queue
  n = math.min(n, free(session, pool, queue))
  while n > 0 and (session ~= TAKE_FOR or LEFT > 0) do  -- only TAKE_FOR receives arguments here
    local from = POPPED[key] or 0
    local runs = first_runs(key, from, n)
    if #runs == 0 then return end
    local seen, jobs = hand_out_all(runs, n, session, pool, queue)
    if seen > 0 then POPPED[key] = from + seen end
    n = n - jobs
  end
end

local function give_alone(session, pool, run, queue)
  local room = room_of(session)
  if not room or room.alone or free(session, pool, queue) < 1 then return end
  room.alone = hand_out(jobs_named({run}, queue)[1], 1, LINE_ALONE .. queue, session, pool) > 0
end

-- Assign unroutable jobs in push order. The node fetches them later.
local function unshelve(session, pool, queue, line, n)
  n = begins(line, LINE_SHELF .. queue .. ' ') and math.min(n, free(session, pool, queue)) or 0
  local from = 0
  while n > 0 do
    local runs = CALL('ZRANGE', P .. 'waits:' .. line, from, from + n - 1)
    if #runs == 0 then return end
    from = from + #runs
    for _, r in ipairs(jobs_of(runs, queue)) do
      if r and r.line == line and not expired(r) and move(r, E_UNSHELVE) then
        give(r, session, pool, false)
        RINGS['session-' .. session] = true
        n = n - 1
      end
    end
  end
end

-- Return the new direct dispatch rules by queue: none while an isolated job waits.
local function standing()
  local orders = {}
  if #A[8] == 0 then return orders end
  for _, name in ipairs(CALL('SMEMBERS', P .. 'queues')) do
    if not queue_of(name).paused and CALL('ZCARD', P .. 'waits:' .. LINE_ALONE .. name) > 0 then return orders end
  end
  for _, one in ipairs(A[8]) do orders[one[3]] = cmsgpack.pack({A[1], one[1], one[2], one[4]}) end
  return orders
end

-- The leader is idle: record which queues it saw empty, and notify it if one recorded as empty now has jobs. If no job
-- waits for capacity, `rests` holds the epoch, so that freeing capacity need not scan all queues.
local function wait()
  even_when_full()
  local missed, idle, rests, orders = false, true, true, standing()
  for _, name in ipairs(CALL('SMEMBERS', P .. 'queues')) do
    local q = queue_of(name)
    local some = not q.paused and CALL('ZCARD', P .. 'waits:' .. name) > 0
    missed = missed or (q.idle and some)
    if q.idle == some then CALL('HSET', P .. 'q:' .. name, 'idle', some and '0' or '1') end
    idle = idle and not some
    rests = rests and idle and (q.paused or CALL('ZCARD', P .. 'waits:' .. LINE_ALONE .. name) == 0)
    local order = orders[name]
    if order and q.order ~= order then CALL('HSET', P .. 'q:' .. name, 'order', order) end
    if q.order and not order then CALL('HDEL', P .. 'q:' .. name, 'order') end
  end
  rests = rests and string.format('%.0f', A[1]) or '0'
  if CALL('HGET', KEYS[1], 'rests') ~= rests then CALL('HSET', KEYS[1], 'rests', rests) end
  local waits = missed and '0' or '1'
  if STORE[5] ~= waits then CALL('HSET', KEYS[1], 'waiting', waits) end
  if missed then ring('leader') end
  return idle
end

for _, one in ipairs(A[3]) do give_alone(unpack(one)) end
for _, one in ipairs(A[4]) do give_ready(unpack(one)) end
for _, one in ipairs(A[7]) do unshelve(unpack(one)) end

local assigned, idle = {}, false
for session, n in pairs(given) do
  assigned[#assigned + 1] = {session, n}
  if session ~= TAKE_FOR then RINGS['session-' .. session] = true end
end
if #assigned > 0 then SET.hand, SET.waiting = exactly(HAND), '0' end
if next(POPPED) or #TOUCHED > 0 then
  flush()
  for topic in pairs(RINGS) do ring(topic) end
end
if #assigned == 0 then idle = wait() end
return with_bodies(answer(assigned, OUT, idle))
