-- needs: reading
-- Arg = {states (live ones, or one final state), queue (or ''), cursor (an id, a ref or ''), start, scan_limit,
-- lowest_ref (or 0)}.
-- Returns the cursor's ref (0 without one, -1 if unknown), the states' ranges from one slice of their sets, scanned
-- newest first, the number scanned, whether there are more, and the latest time at which any of those has ended (or
-- false for live states).
local STATES, QUEUE, FLOOR = A[Arg.states], A[Arg.queue], A[Arg.lowest_ref]
local ENDED = STATES[1] >= COMPLETED and STATES[1] <= CANCELLED
local before = 0
if type(A[Arg.cursor]) == 'number' then
  before = A[Arg.cursor]
elseif A[Arg.cursor] ~= '' then
  local batch = read_batch(CALL('HGET', P .. 'packs', A[Arg.cursor]))
  local r = not batch and known_by_id({A[Arg.cursor]})[1]
  before = batch and batch[Batch.jobs] == 1 and batch[Batch.number] * BATCH_MAX or r and ref_of(r) or -1
end

local sets, held_as = {}, {}  -- sorted sets, or sessions with the state of their jobs
for _, state in ipairs(STATES) do
  if state == ASSIGNED or state == RUNNING then
    local sessions = CALL('HVALS', P .. 'sessions')
    table.sort(sessions)
    for _, session in ipairs(sessions) do
      sets[#sets + 1] = session
      held_as[#sets] = state
    end
  elseif ENDED then
    sets[1] = P .. 'over:' .. (state == COMPLETED and 'completed' or state == FAILED and 'failed' or 'cancelled')
  elseif state ~= FORGOTTEN then
    local names = QUEUE ~= '' and {QUEUE} or CALL('SMEMBERS', P .. 'queues')
    table.sort(names)
    for _, name in ipairs(names) do
      for _, key in ipairs(sets_of(state, name)) do sets[#sets + 1] = key end
    end
  end
end

-- Jobs that ask for admission later are listed as delayed, although their queues' sets count them as waiting.
local ONLY, ASKS_LATER = #STATES == 1 and STATES[1], P .. 'waits:' .. LIST_ADMISSION_LATER
local has_later = (ONLY == DELAYED or ONLY == WAITING) and CALL('EXISTS', ASKS_LATER) == 1
if has_later and ONLY == DELAYED then sets[#sets + 1] = ASKS_LATER end
local function is_listed(range) return not (has_later and ONLY == WAITING and CALL('ZSCORE', ASKS_LATER, range)) end

local from, left, scanned, ranges = A[Arg.start], A[Arg.scan_limit], 0, {}
for i, set in ipairs(sets) do
  if left <= 0 then break end
  local held = held_as[i]
  local size = held and CALL('HLEN', assignments_key(set, held)) or CALL('ZCARD', set)
  if from >= size then
    from = from - size
  else
    local n = held and size - from or math.min(left, size - from)
    for _, range in ipairs(held and ranges_in(assignments_of(set, held, QUEUE ~= '' and QUEUE))
      or CALL('ZREVRANGE', set, from, from + n - 1)) do
      local ref = ref_in(range)
      if ref + jobs_in_range(range) - 1 > FLOOR and (before == 0 or ref < before) and is_listed(range) then
        ranges[#ranges + 1] = range
      end
    end
    scanned, left, from = scanned + n, left - n, 0
  end
end
local following = ENDED and CALL('ZREVRANGE', sets[1], A[Arg.start] + scanned, A[Arg.start] + scanned, 'WITHSCORES')[2]
local ended_ms = following and tonumber(following) or false
local is_mixed = ENDED or (has_later and ONLY == DELAYED)
if not is_mixed or QUEUE == '' then return reply(before, ranges, scanned, left <= 0, ended_ms) end

-- All queues share the sets of ended jobs, and that list, so filter by queue.
local ids, found = {}, {}
for i, range in ipairs(ranges) do ids[i] = cut(range, ID_START) end
for i, data in ipairs(fields(P .. 'packs', ids)) do
  local batch = read_batch(data)
  if batch and batch[Batch.queue] == QUEUE then found[#found + 1] = ranges[i] end
end
return reply(before, found, scanned, left <= 0, ended_ms)
