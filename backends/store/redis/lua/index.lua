-- needs: reading
-- A: {state, queue or '', cursor id or '', start index, scan limit, lowest ref of interest or 0}.
-- Returns the cursor's ref (0 without one, -1 if unknown), this state's ranges from one slice of its sets, scanned
-- newest first, the number scanned, and whether there are more.
local STATE, QUEUE, FLOOR = A[1], A[2], A[6]
local HELD, ENDED = STATE == ASSIGNED or STATE == RUNNING, STATE >= COMPLETED and STATE <= CANCELLED
local before = 0
if A[3] ~= '' then
  local pack = read_pack(CALL('HGET', P .. 'packs', A[3]))
  local r = not pack and known_by_id({A[3]})[1]
  before = pack and pack[3] == 1 and pack[1] * HAND_PLACES or r and ref_of(r) or -1
end

local sets = {}  -- sorted sets, or sessions
if HELD then
  sets = CALL('HVALS', P .. 'sessions')
  table.sort(sets)
elseif ENDED then
  sets[1] = P .. 'over:' .. (STATE == COMPLETED and 'completed' or STATE == FAILED and 'failed' or 'cancelled')
elseif STATE ~= FORGOTTEN then
  local names = QUEUE ~= '' and {QUEUE} or CALL('SMEMBERS', P .. 'queues')
  table.sort(names)
  for _, name in ipairs(names) do
    for _, key in ipairs(sets_of(STATE, name)) do sets[#sets + 1] = key end
  end
end

local from, left, looked, runs = A[4], A[5], 0, {}
for _, set in ipairs(sets) do
  if left <= 0 then break end
  local size = HELD and CALL('HLEN', hands_key(set, STATE)) or CALL('ZCARD', set)
  if from >= size then
    from = from - size
  else
    local n = HELD and size - from or math.min(left, size - from)
    for _, run in ipairs(HELD and runs_in(hands_of(set, STATE, QUEUE ~= '' and QUEUE))
      or CALL('ZREVRANGE', set, from, from + n - 1)) do
      local ref = ref_in(run)
      if ref + jobs_in_run(run) - 1 > FLOOR and (before == 0 or ref < before) then runs[#runs + 1] = run end
    end
    looked, left, from = looked + n, left - n, 0
  end
end
if not ENDED or QUEUE == '' then return answer(before, runs, looked, left <= 0) end

-- All queues share the sets of ended jobs, so filter by queue.
local ids, found = {}, {}
for i, run in ipairs(runs) do ids[i] = cut(run, 23) end
for i, data in ipairs(fields(P .. 'packs', ids)) do
  local pack = read_pack(data)
  if pack and pack[4] == QUEUE then found[#found + 1] = runs[i] end
end
return answer(before, found, looked, left <= 0)
