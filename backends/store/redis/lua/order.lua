-- needs: reading, note_row, records
-- A: {state, queue or '', cursor {position, ref, wait list} or false, page size, scan limit, false or, to list only
-- workflows, the most to read one by one}.
-- Returns jobs in this state's natural order, the next cursor or false, and the number scanned.
local STATE, QUEUE, FROM, WANTED, LOOK, FLOWS = A[1], A[2], A[3], A[4], A[5], A[6]
local DOWN = FLOWS and true or not in_line(STATE)  -- the newest first
local MIXED = (QUEUE ~= '' and STATE ~= READY and STATE ~= DELAYED) or (FLOWS and STATE ~= WAITING)  -- must be filtered
local MOST = MIXED and LOOK or math.min(LOOK, WANTED)  -- one more is read to detect a next page

-- Compare two {position, ref, ...} in page order.
local function before(one, other)
  if one[1] ~= other[1] then return (one[1] < other[1]) ~= DOWN end
  return one[2] ~= other[2] and (one[2] < other[2]) ~= DOWN
end

-- Count the ranges with no job above the cursor or, when descending, with some job below it.
local function below(key, mark)
  local low, high = CALL('ZCOUNT', key, '-inf', '(' .. exactly(mark[1])), CALL('ZCOUNT', key, '-inf', exactly(mark[1]))
  while low < high do
    local middle = math.floor((low + high) / 2)
    local run = CALL('ZRANGE', key, middle, middle)[1]
    if ref_in(run) + (DOWN and 1 or jobs_in_run(run) - 1) <= mark[2] then low = middle + 1 else high = middle end
  end
  return low
end

-- Append {position, ref, wait list, stored range, offset in batch} for the n jobs after the cursor.
local function gather(found, key, mark, n, line)
  local from = mark and (DOWN and CALL('ZCARD', key) - below(key, mark) or below(key, mark)) or 0
  local some = CALL(DOWN and 'ZREVRANGE' or 'ZRANGE', key, from, from + n - 1, 'WITHSCORES')
  local most = #found + n
  for i = 1, #some, 2 do
    local score, zero, first, till = tonumber(some[i + 1]), pack_in(some[i]) * HAND_PLACES, span_of(some[i])
    if mark and score == mark[1] then
      if DOWN then till = math.min(till, mark[2] - zero) else first = math.max(first, mark[2] - zero + 1) end
    end
    for j = 1, math.min(till - first, most - #found) do
      local place = DOWN and till - j or first + j - 1
      found[#found + 1] = {score, zero + place, line or '', some[i], place}
    end
  end
  return found
end

local function merged(keys)
  local found = {}
  for _, key in ipairs(keys) do
    table.sort(gather(found, key, FROM, MOST + 1), before)
    for i = #found, MOST + 2, -1 do found[i] = nil end
  end
  return found
end

-- Gather from the wait lists in name order, starting with the cursor's.
local function by_lines()
  local found, from = {}, FROM and FROM[3] or ''
  local prefix = STATE == WAITING and LINE_WAITING or LINE_SHELF .. (QUEUE ~= '' and QUEUE .. ' ' or '')
  local within = begins(from, prefix)
  if STATE == DELAYED and not within then
    gather(found, P .. (QUEUE ~= '' and 'later:' .. QUEUE or 'waits:' .. LINE_LATER), FROM, MOST + 1, LINE_LATER)
  end
  for _, line in ipairs(CALL('ZRANGEBYLEX', P .. 'waits', '[' .. (within and from or prefix),
    '(' .. cut(prefix, 1, -2) .. '!', 'LIMIT', 0, MOST + 2)) do
    if #found > MOST then break end
    gather(found, P .. 'waits:' .. line, line == from and FROM, MOST + 1 - #found, line)
  end
  return found
end

-- Find ended workflows through their plans, which suits a small number.
local function ended_flows()
  local found = {}
  for _, r in ipairs(jobs_by_id(CALL('HKEYS', P .. 'notes:plan'))) do
    local one = r and r.state == STATE and {r.finished, ref_of(r), '', r.run, 0}
    if one and (not FROM or before(FROM, one)) then found[#found + 1] = one end
  end
  table.sort(found, before)
  return found
end

local function candidates()
  if STATE == READY then return merged(sets_of(READY, QUEUE)) end
  if FLOWS and STATE == WAITING then
    local keys = lines_of(LINE_FLOW)
    for i, line in ipairs(keys) do keys[i] = P .. 'waits:' .. line end
    return merged(keys)
  end
  if in_line(STATE) then return by_lines() end
  if FLOWS and CALL('HLEN', P .. 'notes:plan') <= FLOWS then return ended_flows() end
  local name = STATE == COMPLETED and 'completed' or STATE == FAILED and 'failed' or 'cancelled'
  return gather({}, P .. 'over:' .. name, FROM, MOST + 1)
end

local function wanted(r)
  return r.state == STATE and (QUEUE == '' or r.queue == QUEUE) and (not FLOWS or r.pack[5] == FLOW_NAME)
end

local found, out, looked = candidates(), {}, 0
local last = math.min(#found, MOST)
while looked < last and #out < WANTED do
  local runs = {}
  for i = 1, math.min(last - looked, math.max(WANTED, 100)) do runs[i] = found[looked + i][4] end
  for i, r in ipairs(jobs_of(runs)) do
    if #out == WANTED then break end
    looked = looked + 1
    local place = found[looked][5]
    if not r or wanted(r) then
      add_record(out, r and part(r, place, place + 1), id_in(part_name(runs[i], place, place + 1)))
    end
  end
end
return answer(out, looked < #found and {unpack(found[looked], 1, 3)} or false, looked)
