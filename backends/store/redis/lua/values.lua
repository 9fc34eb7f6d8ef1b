-- The stored lists, which docs/internals/decisions/redis.md describes. Each reader returns nil for malformed data.
local HAS_ERROR, HAS_HISTORY, HAS_NOTES, CANCEL, AWAITED, NO_EXPIRY = 1, 2, 4, 8, 16, 32  -- flags in `lives`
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

local function run_of(pack, id)
  return string.format('%014d', pack) .. WHOLE .. id
end

local function pack_in(run)
  return tonumber(cut(run, 1, 14)) or 0
end

-- Return true for a range of a multi-job batch, whose id is a prefix and a star.
local function of_many(run)
  return #run == 51 and byte(run, -1) == 42
end

-- `first` and `till`.
local function span_of(run)
  if not of_many(run) then return 0, 1 end
  local first, till = tonumber(cut(run, 15, 18), 16), tonumber(cut(run, 19, 22), 16)
  if first and till and first < till and till <= HAND_PLACES then return first, till end
  return 0, 1
end

local function jobs_in_run(run)
  local first, till = span_of(run)
  return till - first
end

-- The ref of its first job.
local function ref_in(run)
  return pack_in(run) * HAND_PLACES + span_of(run)
end

-- Return the name of another range of the same batch.
local function part_name(run, first, till)
  return of_many(run) and cut(run, 1, 14) .. string.format('%04x%04x', first, till) .. cut(run, 23) or run
end

-- The id of its first job.
local function id_in(run)
  return of_many(run) and cut(run, 23, -2) .. cut(run, 15, 18) or cut(run, 23)
end

-- As `split_id` in core/storage/ids.py.
local function split_id(id)
  if byte(id, 13) ~= 102 or #id ~= 32 or byte(id, 29) ~= 48 or string.find(id, '[^0-9a-f]') then return nil end
  return cut(id, 1, 28) .. '*', tonumber(cut(id, 29), 16)
end

-- Return true if the batch contains the range.
local function fits(pack, run)
  if not of_many(run) then return pack[3] == 1 end
  return pack[3] > 1 and select(2, span_of(run)) <= pack[3]
end

-- Encode a number as msgpack, to build lists by concatenation. Encoding each list takes three times as long.
local function packed_number(number)
  return '\207' .. struct.pack('>I8', number)
end

local read_pack, glance, read_hand, read_end, read_life, read_moved, options_of
do
  local type, pcall, unpack_list, LARGE = type, pcall, cmsgpack.unpack, 2 ^ 53

  -- Decode a list that must have numbers and strings at these indexes.
  local function read(data, numbers, strings)
    if not data then return nil end
    local fine, list = pcall(unpack_list, data)
    if not fine or type(list) ~= 'table' then return nil end
    for i = 1, #numbers do
      local number = list[numbers[i]]
      if type(number) ~= 'number' or not (number > -LARGE and number < LARGE) then return nil end
    end
    for i = 1, #strings do
      if type(list[strings[i]]) ~= 'string' then return nil end
    end
    return list
  end

  -- {batch, at, jobs, queue, name, priority, due, pushed, expires, unique key, key spec, options, wait list, bodies}
  local PACK_NUMBERS, PACK_STRINGS = {1, 3, 6, 7, 8, 9}, {4, 5, 10, 12, 13}
  function read_pack(data)
    local pack = read(data, PACK_NUMBERS, PACK_STRINGS)
    if not pack or pack[2] ~= 0 or (pack[11] ~= false and type(pack[11]) ~= 'string') then return nil end
    local bodies = type(pack[14])
    if pack[3] == 1 then return (bodies == 'string' or bodies == 'number' and pack[14] > 0) and pack or nil end
    return pack[3] > 1 and pack[3] <= HAND_PLACES and pack[3] % 1 == 0 and pack[10] == '' and not pack[11]
      and bodies == 'number' and pack[14] >= 1 and pack[14] % 1 == 0 and pack or nil
  end

  -- For hot paths: in a batch without a unique key, validate only the key spec, options and bodies. The receiver
  -- validates the rest.
  function glance(data)
    local fine, pack = pcall(unpack_list, data)
    return fine and type(pack) == 'table' and pack[2] == 0 and pack[3] == 1 and pack[10] == ''
      and (pack[11] == false or type(pack[11]) == 'string') and type(pack[12]) == 'string'
      and type(pack[14]) == 'string' and pack or read_pack(data)
  end

  -- {epoch, queue, pool, assigned, taken, started, range, result TTL or -1}
  local HAND_NUMBERS, HAND_STRINGS = {1, 4, 5, 6, 8}, {2, 3, 7}
  function read_hand(data)
    return read(data, HAND_NUMBERS, HAND_STRINGS)
  end

  -- Ends and lives close with the last execution: epoch, assignment, offset, done, node, assigned, taken, started.
  -- {jobs, state, finished, flags, results until, …}
  local END_NUMBERS, END_STRINGS = {2, 3, 4, 5, 6, 7, 8, 9, 11, 12, 13}, {10}
  function read_end(data)
    local over = read(data, END_NUMBERS, END_STRINGS)
    return over and over[2] >= COMPLETED and over[2] <= FORGOTTEN and over[2] % 1 == 0 and over or nil
  end

  -- {attempts, losses, doubts, step, flags, due, …}
  -- Jobs that became ready together have equal rows, which share one list.
  local LIFE_NUMBERS, LIFE_STRINGS, last_data, last_life = {1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 12, 13, 14}, {11}, nil, nil
  function read_life(data)
    if not data then return nil end
    if data ~= last_data then
      local life = read(data, LIFE_NUMBERS, LIFE_STRINGS)
      last_data, last_life = data, life and (life[4] == 0 or life[4] == 1) and life or nil
    end
    return last_life
  end

  -- Return a range's wait list, or its session and assignment.
  function read_moved(data)
    local where = read(data, {}, {}) or {}
    if type(where[1]) == 'string' then return where[1] end
    if type(where[1]) == 'number' and type(where[2]) == 'number' then return where[1], where[2] end
  end

  -- The options that scripts need; see core/storage/batches.py. A job with unreadable ones fails when fetched.
  local OPTIONS = {}
  function options_of(pack)
    local options = OPTIONS[pack[12]]
    if not options then
      local list = read(pack[12], {6, 7}, {}) or {[6] = 0, [7] = UNTIL_DONE}
      options = {hook = list[4] == true, once = list[5] == true, keep = math.max(0, list[6]), holds = list[7]}
      OPTIONS[pack[12]] = options
    end
    return options
  end
end

-- The hash `lives` is usually empty.
local function lives_of(keys)
  return keys[8] and CALL('HLEN', P .. 'lives') == 0 and {} or fields(P .. 'lives', keys)
end

local function hands_key(session, state)
  return P .. 'hands:' .. session .. (state == ASSIGNED and ':new' or '')
end

-- Return the field of an assignment row. `hand` is the assignment number as text.
local function hand_field(hand, first)
  return first > 0 and hand .. ':' .. first or hand
end

-- Return a session's assignment rows of a state, for one queue or all, oldest first, with their fields and numbers.
local function hands_of(session, state, queue)
  local all, found, rows = CALL('HGETALL', hands_key(session, state)), {}, {}
  for i = 1, #all, 2 do
    local number = tonumber(all[i]) or tonumber(string.match(all[i], '^(%d+):%d+$') or '')
    if number and number > 0 then
      if rows[number] then table.insert(rows[number], i) else found[#found + 1], rows[number] = number, {i} end
    end
  end
  local function by_first(one, other)
    return (tonumber(string.match(all[one], ':(%d+)') or '') or 0) < (tonumber(string.match(all[other], ':(%d+)') or '') or 0)
  end
  table.sort(found)
  local hands, names, numbers = {}, {}, {}
  for _, number in ipairs(found) do
    local places = rows[number]
    if places[2] then table.sort(places, by_first) end
    for j = 1, #places do
      local hand, n = read_hand(all[places[j] + 1]), #hands + 1
      if hand and (not queue or hand[2] == queue) then hands[n], names[n], numbers[n] = hand, all[places[j]], number end
    end
  end
  return hands, names, numbers
end

local function runs_in(hands)
  local runs = {}
  for i, hand in ipairs(hands) do runs[i] = hand[7] end
  return runs
end
