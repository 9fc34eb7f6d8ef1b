-- Wait lists, named as in core/storage/wait_lists.py. Each is the sorted set `waits:LINE`.
local function begins(line, prefix)
  return cut(line, 1, #prefix) == prefix
end

local function state_in(line)  -- 47 is '/'
  if byte(line) ~= 47 or begins(line, LINE_ALONE) then return READY end
  return begins(line, LINE_WAITING) and WAITING or DELAYED
end

-- Return the number of jobs minus the number of ranges in a sorted set or hash.
local function more_in(key)
  local n = tonumber(CALL('HGET', P .. 'more', cut(key, #P + 1)) or '') or 0
  return n > 0 and n < 2 ^ 53 and math.floor(n) or 0
end

-- Count its jobs. For a hash, `command` counts the ranges.
local function size_of(key, command)
  local runs = CALL(command or 'ZCARD', key)
  return runs > 0 and runs + more_in(key) or 0
end

-- Return the sorted names of the non-empty wait lists with a prefix, which ends with a space.
local function lines_of(prefix, most)
  return CALL('ZRANGEBYLEX', P .. 'waits', '[' .. prefix, '(' .. cut(prefix, 1, -2) .. '!', 'LIMIT', 0, most or -1)
end

-- Return the sorted sets that hold exactly a queue's ranges of this state.
local function sets_of(state, queue)
  local waits = P .. 'waits:'
  if state == READY then return {waits .. LINE_ALONE .. queue, waits .. queue} end
  if state == WAITING then return {P .. 'asks:' .. queue, waits .. LINE_FLOW .. queue, waits .. LINE_STEP .. queue} end
  local sets = {P .. 'later:' .. queue}
  for i, line in ipairs(lines_of(LINE_SHELF .. queue .. ' ')) do sets[i + 1] = waits .. line end
  return sets
end

-- Count a queue's jobs in these states.
local function jobs_in(queue, ...)
  local n = 0
  for _, state in ipairs({...}) do
    for _, key in ipairs(sets_of(state, queue)) do n = n + size_of(key) end
  end
  return n
end
