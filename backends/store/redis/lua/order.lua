-- needs: rows, records
-- A: {state, queue or '', {place, ref} to go on from or false, how many, how many to look at in each index, false or,
-- for workflows' own jobs alone, how many workflows to look at one by one}. Jobs of this state in its own order; where the
-- page ended, or false; how many were looked at.
local STATE, QUEUE, FROM, WANTED, LOOK, FLOWS = A[1], A[2], A[3], A[4], A[5], A[6]
local DOWN = STATE ~= READY and STATE ~= DELAYED  -- the newest end first
local looked = 0

-- Where a row stands: by its place, and among equals by its ref.
local function place_of(r)
  return STATE == READY and r.rank or (STATE == DELAYED or STATE == WAITING) and r.due or r.finished
end

-- Whether the row is to be in the page: of a workflow that waits there may be no plan yet, but what else waits is a step.
local function wanted(r)
  if seen_state(r) ~= STATE then return false end
  if FLOWS and (has(r.flags, MEMBER) or STATE ~= WAITING and CALL('HEXISTS', P .. 'notes:plan', r.id) == 0) then return false end
  return QUEUE == '' or r.queue == QUEUE
end

-- Whether the first place comes before the second one; each is {place, ref}.
local function before(one, other)
  if one[1] ~= other[1] then return (one[1] < other[1]) ~= DOWN end
  return one[2] ~= other[2] and (one[2] < other[2]) ~= DOWN
end

-- Rows of one index from its start on, until there are enough of them: {place, ref, row}. Where it stopped, nil at the
-- index's end.
local function gather(key, slice, from)
  local page, left, last = {}, LOOK, nil
  while true do
    local refs = slice(key, from, math.min(left, 1000, QUEUE == '' and not FLOWS and WANTED or 1000))
    if #refs == 0 then return page, nil end
    for _, r in ipairs(rows_of(refs)) do
      local state = r and seen_state(r)
      if STATE == WAITING and state == DELAYED and r.due < WAITS_FROM then return page, nil end  -- no more of them
      if STATE == DELAYED and state == WAITING then  -- these are no delayed ones, and may be many
        from = CALL('ZCOUNT', key, '-inf', string.format('(%.0f', SHELVES_FROM))
        break
      end
      looked, from = looked + 1, from + 1
      local one = r and {place_of(r), r.ref, r}
      if one and (not FROM or before(FROM, one)) then
        left, last = left - 1, one
        if wanted(r) then page[#page + 1] = one end
        if #page == WANTED or left == 0 then return page, last end
      end
    end
  end
end

-- The first position of a sorted set that is beyond the mark; positions count from the end where the order goes down.
local function sorted_set(key)
  local low, high = 0, FROM and CALL('ZCARD', key) or 0
  while low < high do
    local middle = math.floor((low + high) / 2)
    local one = CALL(DOWN and 'ZREVRANGE' or 'ZRANGE', key, middle, middle, 'WITHSCORES')
    if before(FROM, {tonumber(one[2]), one[1]}) then high = middle else low = middle + 1 end
  end
  return gather(key, function(_, from, n)
    return CALL(DOWN and 'ZREVRANGE' or 'ZRANGE', key, from, from + n - 1)
  end, low)
end

-- The list of what ended is in that order, and has no index: the mark's place is found by halving.
local function finished()
  local key = P .. 'finished'
  local low, high = 0, FROM and CALL('LLEN', key) or 0
  while low < high do
    local middle = math.floor((low + high) / 2)
    local r = parse('', CALL('HGET', P .. 'rows', CALL('LINDEX', key, -(middle + 1)) or '') or false)
    if r and r.finished > FROM[1] then low = middle + 1 else high = middle end
  end
  return gather(key, function(_, from, n)
    local refs, turned = CALL('LRANGE', key, -(from + n), -(from + 1)), {}
    for i = #refs, 1, -1 do turned[#turned + 1] = refs[i] end
    return turned
  end, low)
end

-- Of several indexes: up to where the first one stopped that did not come to its end.
local function together(keys)
  local found, stop = {}, nil
  for _, key in ipairs(keys) do
    local page, last = sorted_set(key)
    for _, one in ipairs(page) do found[#found + 1] = one end
    if last and (not stop or before(last, stop)) then stop = last end
  end
  table.sort(found, before)
  while stop and #found > 0 and before(stop, found[#found]) do found[#found] = nil end
  return found, stop
end

-- Workflows that have ended, where there are few of them.
local function ended_flows()
  local found = {}
  for _, flow in ipairs(CALL('HKEYS', P .. 'notes:plan')) do
    local r = row_of_id(flow)
    local one = r and r.state == STATE and {r.finished, r.ref, r}
    if one and (not FROM or before(FROM, one)) then found[#found + 1] = one end
  end
  table.sort(found, before)
  return found, nil
end

local found, stop
if FLOWS and STATE ~= WAITING and CALL('HLEN', P .. 'notes:plan') <= FLOWS then
  found, stop = ended_flows()
elseif STATE == READY then
  found, stop = together({P .. 'alone:' .. QUEUE, P .. 'ready:' .. QUEUE})
elseif STATE == DELAYED or STATE == WAITING then
  local keys = {}
  for i, name in ipairs(QUEUE ~= '' and {QUEUE} or CALL('SMEMBERS', P .. 'queues')) do keys[i] = P .. 'delayed:' .. name end
  found, stop = together(keys)
elseif STATE == FAILED then
  found, stop = sorted_set(P .. 'failed')
else
  found, stop = finished()
end

local out = {}
for i = 1, math.min(#found, WANTED) do out[i] = record_of(found[i][2], found[i][3].data) end
if #found > WANTED then stop = found[WANTED] end
return answer(out, NOW, stop and {stop[1], stop[2]} or false, looked)
