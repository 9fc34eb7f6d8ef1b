-- needs: changing, note_row
-- A: {epoch, owner, limit, error for expired jobs}.
-- Returns how many became ready, how many expired, and ms until the next is due or -1.
if not leads(A[1], A[2]) then return stale() end
local LIMIT, LATER = A[3], P .. 'waits:' .. LINE_LATER
local ended, over, moved = {}, 0, 0  -- expired jobs by range, and in total; promoted jobs

local function expire()
  local runs, keys = {}, CALL('ZRANGEBYSCORE', P .. 'notes:expires:in:', '-inf', exactly(NOW), 'LIMIT', 0, LIMIT)
  local jobs = 0
  for i, packed in ipairs(fields(P .. 'notes:expires', keys)) do
    if jobs >= LIMIT then break end
    runs[i] = packed and note_row(packed)[4] or ''
    jobs = jobs + jobs_in_run(runs[i])
  end
  for i, r in ipairs(jobs_of(runs)) do
    if r and r.key == keys[i] and in_line(r.state) and can_expire(r) then
      local n = math.min(r.jobs, LIMIT - over)
      for _ = 1, n do move(front(r, 1), E_EXPIRE, 0, A[4]) end
      ended[r.run], over = n, over + n
    else
      own_note('expires', keys[i], '')
    end
  end
end

-- Return the earliest due time in a sorted set.
local function first(key)
  return tonumber(CALL('ZRANGE', key, 0, 0, 'WITHSCORES')[2] or '')
end

local RUNS, WANTED, CHOSEN = {}, {}, 0  -- to promote: ranges, jobs by range, and jobs in total

-- Choose up to n due jobs. `set` is {key, next index}. Return true if there may be more.
local function choose(set, n)
  local ask = more_in(set[1]) > 0 and 4 or n  -- a few multi-job ranges may suffice
  while n > 0 do
    ask = math.min(2 * ask, n)
    local some = CALL('ZRANGE', set[1], set[2], set[2] + ask - 1, 'WITHSCORES')
    for i = 1, #some, 2 do
      if tonumber(some[i + 1]) > NOW then return false end
      local run = some[i]
      local left = jobs_in_run(run) - (ended[run] or 0) - (WANTED[run] or 0)
      local jobs = math.min(left, n)
      if jobs > 0 then
        if not WANTED[run] then RUNS[#RUNS + 1] = run end
        WANTED[run], CHOSEN, n = (WANTED[run] or 0) + jobs, CHOSEN + jobs, n - jobs
      end
      if jobs < left then return true end
      set[2] = set[2] + 1
    end
    if #some < 2 * ask then return false end
  end
  return true
end

-- If more are due than the limit, give each queue an equal share, earliest first, and redistribute unused shares.
local function by_turns()
  local late = {}  -- {key, next index, earliest due time}
  for _, name in ipairs(CALL('SMEMBERS', P .. 'queues')) do
    local at = first(P .. 'later:' .. name)
    if at and at <= NOW then late[#late + 1] = {P .. 'later:' .. name, 0, at} end
  end
  table.sort(late, function(one, two)
    if one[3] ~= two[3] then return one[3] < two[3] end
    return one[1] < two[1]
  end)
  while CHOSEN < LIMIT and #late > 0 do
    local share, more = math.max(1, math.floor((LIMIT - CHOSEN) / #late)), {}
    for _, set in ipairs(late) do
      local n = math.min(share, LIMIT - CHOSEN)
      if n > 0 and choose(set, n) then more[#more + 1] = set end
    end
    late = more
  end
end

-- The wait list of all queues suffices unless more are due than the limit.
local function choose_due()
  local at = first(LATER)
  if not at or at > NOW then return end
  local runs = CALL('ZCOUNT', LATER, '-inf', exactly(NOW))
  local jobs = runs
  if runs <= LIMIT and more_in(LATER) > 0 then
    for _, run in ipairs(CALL('ZRANGE', LATER, 0, runs - 1)) do jobs = jobs + jobs_in_run(run) - 1 end
  end
  if jobs > LIMIT then by_turns() end
  if CHOSEN == 0 then choose({LATER, 0}, math.min(jobs, LIMIT)) end
end

-- Unlist a range that is not delayed. One with an unreadable batch is promoted, and fails when it is fetched.
local function mend(run)
  local queue = ''
  for _, name in ipairs(CALL('SMEMBERS', P .. 'queues')) do
    if CALL('ZSCORE', P .. 'later:' .. name, run) then queue = name end
  end
  local r = queue ~= '' and jobs_of({run}, queue, LINE_LATER)[1]
  if r and r.line == LINE_LATER then return r end
  stand_run(run, LINE_LATER, queue)
end

expire()
choose_due()
for i, r in ipairs(jobs_of(RUNS)) do
  if not r or r.line ~= LINE_LATER then r = mend(RUNS[i]) end
  r = r and front(r, WANTED[r.run])
  if r and move(r, E_PROMOTE) then moved = moved + r.jobs end
end
if next(ZDROP) then
  flush()
  for topic in pairs(RINGS) do ring(topic) end
end
local next_due = first(LATER)
return answer(moved, over, next_due and math.max(0, next_due - NOW) or -1)
