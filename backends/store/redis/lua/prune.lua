-- needs: changing, views, finished
-- A: {epoch, owner, limit, most finished jobs, their maximum age in ms, most failed jobs, their maximum age, age of
-- ids, minimum age of finished jobs, false or the time up to which an operator removes all finished jobs}.
if not A[10] and not leads(A[1], A[2]) then return stale() end
local LIMIT, ids, id_runs = A[3], 0, 0  -- the dropped ids, and their ranges
local PACKS, ENDS = P .. 'packs', P .. 'ends'
local SETS = {completed = P .. 'over:completed', cancelled = P .. 'over:cancelled', failed = P .. 'over:failed'}

local function older(key, until_ms, limit)
  return CALL('ZRANGEBYSCORE', P .. key, '-inf', '(' .. exactly(until_ms), 'LIMIT', 0, limit)
end

-- The common case: a batch of one without a `lives` row, whose id is old enough to be dropped with it.
local function drop_plain(run, pack, over)
  local key = cut(run, 1, 18)
  drop_run(run, pack)
  add(DROP, ENDS, key)
  if type(pack[14]) == 'number' then add(DROP, P .. 'bodies', key) end
  if over[4] > 0 then
    add(DROP, P .. 'ends:results', key)
    add(ZDROP, P .. 'ends:until', key)
  end
end

-- Forget these ranges, the first of the sets `over:NAME`. `of_last`, if given, limits the jobs of the last one. Ids
-- that are old enough are dropped at once. Return the number of jobs.
local function drop(runs, names, of_last)
  local went, packs, ends, moved, lives = 0, read_runs(runs)
  for i, run in ipairs(runs) do
    local pack, over, key = packs[i] and glance(packs[i]), read_end(ends[i]), SETS[names[i]]
    local jobs, r = i == #runs and of_last or jobs_in_run(run), false
    POPPED[key], went = (POPPED[key] or 0) + 1, went + jobs
    if pack and over and OVER[over[2]] == names[i] and pack[1] == pack_in(run) then
      local outright = not A[10] and id_runs < LIMIT and over[3] < NOW - A[8]
      if outright then ids, id_runs = ids + jobs, id_runs + 1 end
      if outright and not lives[i] and over[2] ~= FAILED and not of_many(run) then
        drop_plain(run, pack, over)
      else
        r = job_from(run, packs[i], read_pack(packs[i]), ends[i], moved[i], lives[i])
      end
      if r then
        r = front(r, jobs)
        r.outright = outright
        forget(r, r.finished)
      end
    end
    if not r then count_run(key, jobs_in_run(run), -1) end
  end
  return went
end

-- Return the numbers of pruned jobs and ranges. The count limit is met exactly, by splitting a range.
local function prune_finished(most, age, least)
  local excess = size_of(SETS.completed) + size_of(SETS.cancelled) - most
  local function ended_before(bound)
    return CALL('ZCOUNT', SETS.completed, '-inf', bound) + CALL('ZCOUNT', SETS.cancelled, '-inf', bound)
  end
  local old = ended_before('(' .. exactly(NOW - age))
  local n = math.min(LIMIT, ended_before(exactly(NOW - least)), math.max(excess, old))
  if n <= 0 then return 0, 0 end
  local runs, names, past, of_last = {}, {}, spared(), nil
  for i, one in ipairs(oldest_finished(n, {completed = 0, cancelled = 0})) do
    if i > old and excess <= 0 then break end
    local jobs = jobs_in_run(one[1])
    of_last = i > old and excess < jobs and excess or nil
    runs[i], names[i], excess = one[1], one[3], excess - jobs
    if not of_last then past[one[3]] = math.max(0, past[one[3]] - 1) end
  end
  SET.spared_completed, SET.spared_cancelled = past.completed, past.cancelled
  return drop(runs, names, of_last), #runs
end

-- Each failed job has a `lives` row, and so is a range of its own.
local function prune_failed(most, age, limit)
  local old = CALL('ZCOUNT', P .. 'over:failed', '-inf', '(' .. exactly(NOW - age))
  local n = math.min(math.max(CALL('ZCARD', P .. 'over:failed') - most, old), limit)
  if n <= 0 then return 0 end
  local runs, names = CALL('ZRANGE', P .. 'over:failed', 0, n - 1), {}
  for i = 1, #runs do names[i] = 'failed' end
  return drop(runs, names)
end

local function drop_ids()
  local runs, names = older('over:forgotten', NOW - A[8], LIMIT), {}
  for i, run in ipairs(runs) do names[i] = cut(run, 23) end
  for i, data in ipairs(fields(PACKS, names)) do
    drop_run(runs[i], read_pack(data))
    add(DROP, ENDS, cut(runs[i], 1, 18))
    list_run(P .. 'over:forgotten', runs[i])
    ids = ids + jobs_in_run(runs[i])
  end
  id_runs = #runs
end

local function drop_results()
  for _, key in ipairs(older('ends:until', NOW + 1, LIMIT)) do
    add(ZDROP, P .. 'ends:until', key)
    add(DROP, P .. 'ends:results', key)
  end
end

local function drop_periods()
  for _, key in ipairs(older('keys:until', NOW, LIMIT)) do
    add(ZDROP, P .. 'keys:until', key)
    local until_ms = read_key(CALL('HGET', P .. 'keys', key))
    if until_ms and until_ms ~= 0 and until_ms <= NOW then add(DROP, P .. 'keys', key) end
  end
end

-- Recount a session's held jobs from its assignments.
local function recount(session)
  local key, held, jobs, alone = P .. 's:' .. session, {}, {}, 0
  for _, state in ipairs({ASSIGNED, RUNNING}) do
    for _, data in ipairs(CALL('HVALS', hands_key(session, state))) do
      local hand = read_hand(data)
      if hand then held[hand[2]], jobs[#jobs + 1] = (held[hand[2]] or 0) + jobs_in_run(hand[7]), cut(hand[7], 1, 18) end
    end
  end
  for _, data in ipairs(fields(P .. 'lives', jobs)) do
    local life = read_life(data)
    if life and isolated(life[2]) then alone = alone + 1 end
  end
  local before = CALL('HGETALL', key .. ':q')
  for i = 1, #before, 2 do
    local name, n = before[i], held[before[i]] or 0
    if tonumber(before[i + 1]) ~= n then CALL('HSET', key .. ':q', name, n) end
  end
  if tonumber(CALL('HGET', key, 'alone') or '') ~= alone then CALL('HSET', key, 'alone', alone) end
end

if A[10] then
  local went = prune_finished(0, 0, math.max(0, NOW - A[10]))
  if went > 0 then flush() end
  return answer(went)
end

drop_results()
drop_ids()
drop_periods()
local went, runs = prune_finished(A[4], A[5], A[9])
went = went + prune_failed(A[6], A[7], LIMIT - runs)
if went > 0 or next(ZDROP) then flush() end
for _, session in ipairs(live_sessions()) do recount(session) end
return answer(went + ids)
