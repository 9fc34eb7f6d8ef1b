-- Readers of the stored lists; see fields.lua. Each returns nil for malformed data.
local HAS_ERROR, HAS_HISTORY, HAS_ENTRIES, CANCEL, AWAITED, NO_EXPIRY = 1, 2, 4, 8, 16, 32  -- flags in `lives`
local HAS_RESULT, FREE_ID = 1, 2  -- flags in `ends`
local WHOLE = '00000001'  -- `first` and `till` of a batch of one

local function has(flags, flag)
  return flags % (2 * flag) >= flag
end

local function with(flags, flag)
  return has(flags, flag) and flags or flags + flag
end

local function without(flags, flag)
  return has(flags, flag) and flags - flag or flags
end

local function range_of(batch, id)
  return string.format('%014d', batch) .. WHOLE .. id
end

local function batch_in(range)
  return tonumber(cut(range, BATCH_CHARS)) or 0
end

-- Return true for a range of a multi-job batch, whose id is a prefix and a star.
local function of_many(range)
  return #range == 51 and byte(range, -1) == 42
end

-- `first` and `till`.
local function span_of(range)
  if not of_many(range) then return 0, 1 end
  local first, till = tonumber(cut(range, FIRST_CHARS), 16), tonumber(cut(range, TILL_CHARS), 16)
  if first and till and first < till and till <= BATCH_MAX then return first, till end
  return 0, 1
end

local function jobs_in_range(range)
  local first, till = span_of(range)
  return till - first
end

-- The ref of its first job.
local function ref_in(range)
  return batch_in(range) * BATCH_MAX + span_of(range)
end

-- Return the name of another range of the same batch.
local function part_name(range, first, till)
  return of_many(range) and cut(range, BATCH_CHARS) .. string.format('%04x%04x', first, till) .. cut(range, ID_START)
    or range
end

-- The id of its first job.
local function id_in(range)
  return of_many(range) and cut(range, ID_START, -2) .. cut(range, FIRST_CHARS) or cut(range, ID_START)
end

-- As `split_id` in core/storage/ids.py.
local function split_id(id)
  if byte(id, 13) ~= 102 or #id ~= 32 or byte(id, 29) ~= 48 or string.find(id, '[^0-9a-f]') then return nil end
  return cut(id, 1, 28) .. '*', tonumber(cut(id, 29), 16)
end

-- Return true if the batch contains the range.
local function fits(batch, range)
  if not of_many(range) then return batch[Batch.jobs] == 1 end
  return batch[Batch.jobs] > 1 and select(2, span_of(range)) <= batch[Batch.jobs]
end

-- Encode a number as msgpack, to build lists by concatenation. Encoding each list takes three times as long.
local function packed_number(number)
  return '\207' .. struct.pack('>I8', number)
end

local read_batch, peek_batch, read_assignment, read_end, read_life, read_moved, options_of
do
  local type, pcall, unpack_list, LARGE = type, pcall, cmsgpack.unpack, 2 ^ 53

  -- Decode a list that must have numbers and strings at these indexes.
  local function read(data, numbers, strings)
    if not data then return nil end
    local ok, list = pcall(unpack_list, data)
    if not ok or type(list) ~= 'table' then return nil end
    for i = 1, #numbers do
      local number = list[numbers[i]]
      if type(number) ~= 'number' or not (number > -LARGE and number < LARGE) then return nil end
    end
    for i = 1, #strings do
      if type(list[strings[i]]) ~= 'string' then return nil end
    end
    return list
  end

  local BATCH_NUMBERS, BATCH_STRINGS = {Batch.number, Batch.jobs, Batch.priority, Batch.due, Batch.pushed,
    Batch.expires}, {Batch.queue, Batch.name, Batch.unique, Batch.options, Batch.wait_list}
  function read_batch(data)
    local batch = read(data, BATCH_NUMBERS, BATCH_STRINGS)
    if not batch or batch[Batch.at] ~= 0
      or (batch[Batch.key_spec] ~= false and type(batch[Batch.key_spec]) ~= 'string') then
      return nil
    end
    local bodies = type(batch[Batch.bodies])
    if batch[Batch.jobs] == 1 then
      return (bodies == 'string' or bodies == 'number' and batch[Batch.bodies] > 0) and batch or nil
    end
    return batch[Batch.jobs] > 1 and batch[Batch.jobs] <= BATCH_MAX and batch[Batch.jobs] % 1 == 0
      and batch[Batch.unique] == '' and not batch[Batch.key_spec] and bodies == 'number' and batch[Batch.bodies] >= 1
      and batch[Batch.bodies] % 1 == 0 and batch or nil
  end

  -- For hot paths: in a batch without a unique key, validate only the key spec, options and bodies. The receiver
  -- validates the rest.
  function peek_batch(data)
    local ok, batch = pcall(unpack_list, data)
    return ok and type(batch) == 'table' and batch[Batch.at] == 0 and batch[Batch.jobs] == 1
      and batch[Batch.unique] == '' and (batch[Batch.key_spec] == false or type(batch[Batch.key_spec]) == 'string')
      and type(batch[Batch.options]) == 'string' and type(batch[Batch.bodies]) == 'string' and batch or read_batch(data)
  end

  local ASSIGNMENT_NUMBERS, ASSIGNMENT_STRINGS =
    {Held.epoch, Held.assigned, Held.taken, Held.started, Held.result_ttl}, {Held.queue, Held.pool, Held.range}
  function read_assignment(data)
    return read(data, ASSIGNMENT_NUMBERS, ASSIGNMENT_STRINGS)
  end

  local END_NUMBERS, END_STRINGS = {End.state, End.finished, End.flags, End.results_until, End.epoch, End.assignment,
    End.offset, End.done, End.assigned, End.taken, End.started}, {End.node}
  function read_end(data)
    local end_row = read(data, END_NUMBERS, END_STRINGS)
    return end_row and end_row[End.state] >= COMPLETED and end_row[End.state] <= FORGOTTEN
      and end_row[End.state] % 1 == 0 and end_row or nil
  end

  -- Jobs that became ready together have equal rows, which share one list.
  local LIFE_NUMBERS, LIFE_STRINGS, last_data, last_life = {Life.attempts, Life.losses, Life.doubts, Life.step,
    Life.flags, Life.due, Life.epoch, Life.assignment, Life.offset, Life.done, Life.assigned, Life.taken, Life.started},
    {Life.node}, nil, nil
  function read_life(data)
    if not data then return nil end
    if data ~= last_data then
      local life = read(data, LIFE_NUMBERS, LIFE_STRINGS)
      last_data, last_life = data, life and (life[Life.step] == 0 or life[Life.step] == 1) and life or nil
    end
    return last_life
  end

  -- Return a range's wait list, or its session and assignment. Moved = {to, assignment}.
  function read_moved(data)
    local where = read(data, {}, {}) or {}
    if type(where[Moved.to]) == 'string' then return where[Moved.to] end
    if type(where[Moved.to]) == 'number' and type(where[Moved.assignment]) == 'number' then
      return where[Moved.to], where[Moved.assignment]
    end
  end

  -- The options that scripts need; see core/storage/batches.py. A job with unreadable ones fails when fetched.
  local OPTIONS = {}
  function options_of(batch)
    local options = OPTIONS[batch[Batch.options]]
    if not options then
      local list = read(batch[Batch.options], {Options.result_ttl, Options.unique_until}, {})
        or {[Options.result_ttl] = 0, [Options.unique_until] = UNTIL_DONE}
      options = {hook = list[Options.has_hook] == true, once = list[Options.once] == true,
        ttl = math.max(0, list[Options.result_ttl]), holds = list[Options.unique_until],
        cancels = list[Options.cancels_at_expiry] == true}
      OPTIONS[batch[Batch.options]] = options
    end
    return options
  end
end

-- The hash `lives` is usually empty.
local function lives_of(keys)
  return keys[8] and CALL('HLEN', P .. 'lives') == 0 and {} or fields(P .. 'lives', keys)
end

local function assignments_key(session, state)
  return P .. 'hands:' .. session .. (state == ASSIGNED and ':new' or '')
end

-- Return the field of an assignment row. `assignment` is the assignment number as text.
local function assignment_field(assignment, first)
  return first > 0 and assignment .. ':' .. first or assignment
end

-- Return a session's assignment rows of a state, for one queue or all, oldest first, with their fields and numbers.
local function assignments_of(session, state, queue)
  local all, found, rows = CALL('HGETALL', assignments_key(session, state)), {}, {}
  for i = 1, #all, 2 do
    local number = tonumber(all[i]) or tonumber(string.match(all[i], '^(%d+):%d+$') or '')
    if number and number > 0 then
      if rows[number] then table.insert(rows[number], i) else found[#found + 1], rows[number] = number, {i} end
    end
  end
  local function by_first(one, other)
    return (tonumber(string.match(all[one], ':(%d+)') or '') or 0)
      < (tonumber(string.match(all[other], ':(%d+)') or '') or 0)
  end
  table.sort(found)
  local assignments, names, numbers = {}, {}, {}
  for _, number in ipairs(found) do
    local indexes = rows[number]
    if indexes[2] then table.sort(indexes, by_first) end
    for j = 1, #indexes do
      local assignment, n = read_assignment(all[indexes[j] + 1]), #assignments + 1
      if assignment and (not queue or assignment[Held.queue] == queue) then
        assignments[n], names[n], numbers[n] = assignment, all[indexes[j]], number
      end
    end
  end
  return assignments, names, numbers
end

local function ranges_in(assignments)
  local ranges = {}
  for i, assignment in ipairs(assignments) do ranges[i] = assignment[Held.range] end
  return ranges
end
