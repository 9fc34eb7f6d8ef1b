-- needs: changing, note_row
-- A: {epoch, owner, limit, error of what expired}. How many became ready, how many expired, ms until the next or -1.
if not leads(A[1], A[2]) then return stale() end
local LIMIT, LATER = A[3], P .. 'waits:' .. LINE_LATER
local ended, over, moved = {}, 0, 0  -- runs that have expired, and how many; how many are ready

local function expire()
  local runs, packs = {}, CALL('ZRANGEBYSCORE', P .. 'notes:expires:in:', '-inf', exactly(NOW), 'LIMIT', 0, LIMIT)
  for i, packed in ipairs(fields(P .. 'notes:expires', packs)) do
    runs[i] = packs[i] .. WHOLE .. (packed and note_row(packed)[4] or '')
  end
  for i, r in ipairs(jobs_of(runs)) do
    if r and in_line(r.state) and can_expire(r) and move(r, E_EXPIRE, 0, A[4]) then
      ended[r.run], over = true, over + 1
    else
      own_note('expires', packs[i], '')
    end
  end
end

-- When the first one of a sorted set is due.
local function first(key)
  return tonumber(CALL('ZRANGE', key, 0, 0, 'WITHSCORES')[2] or '')
end

-- Adds those to `runs` that are due of n from a place on; whether there may be more.
local function take(runs, key, from, n)
  local some = CALL('ZRANGE', key, from, from + n - 1, 'WITHSCORES')
  for i = 1, #some, 2 do
    if tonumber(some[i + 1]) > NOW then return false end
    if not ended[some[i]] then runs[#runs + 1] = some[i] end
  end
  return #some == 2 * n
end

-- Where more are due than may go, each queue that has some gets its share, the earliest first; the others have what one
-- leaves over.
local function by_turns()
  local runs, late = {}, {}  -- {key, when its first one was due, place to go on from}
  for _, name in ipairs(CALL('SMEMBERS', P .. 'queues')) do
    local at = first(P .. 'later:' .. name)
    if at and at <= NOW then late[#late + 1] = {P .. 'later:' .. name, at, 0} end
  end
  table.sort(late, function(one, two)
    if one[2] ~= two[2] then return one[2] < two[2] end
    return one[1] < two[1]
  end)
  while #runs < LIMIT and #late > 0 do
    local share, more = math.max(1, math.floor((LIMIT - #runs) / #late)), {}
    for _, q in ipairs(late) do
      local n = math.min(share, LIMIT - #runs)
      if n > 0 and take(runs, q[1], q[3], n) then more[#more + 1] = {q[1], q[2], q[3] + n} end
    end
    late = more
  end
  return runs
end

local function due_runs()
  local runs, at = {}, first(LATER)
  if not at or at > NOW then return runs end
  local n = CALL('ZCOUNT', LATER, '-inf', exactly(NOW))
  if n > LIMIT then runs = by_turns() end
  if #runs == 0 and LIMIT > 0 then take(runs, LATER, 0, math.min(n, LIMIT)) end
  return runs
end

-- A run that is no delayed job leaves the line; one whose pack can't be read goes on, to be failed by who takes it.
local function mend(run)
  add(ZDROP, LATER, run)
  NAMED[LATER] = {P .. 'waits', LINE_LATER}
  for _, name in ipairs(CALL('SMEMBERS', P .. 'queues')) do
    if CALL('ZSCORE', P .. 'later:' .. name, run) then
      add(ZDROP, P .. 'later:' .. name, run)
      return jobs_of({run}, name, LINE_LATER)[1]
    end
  end
end

expire()
local runs = due_runs()
for i, r in ipairs(jobs_of(runs)) do
  if not r or r.line ~= LINE_LATER then r = mend(runs[i]) end
  if r and r.line == LINE_LATER and move(r, E_PROMOTE) then moved = moved + 1 end
end
if next(ZDROP) then
  flush()
  for topic in pairs(RINGS) do ring(topic) end
end
local next_due = first(LATER)
return answer(moved, over, next_due and math.max(0, next_due - NOW) or -1)
