-- The stored lists, which docs/internals/decisions/redis.md describes. Each reader gives nil for what is none of ours.
local HAS_ERROR, HAS_HISTORY, HAS_NOTES, CANCEL, AWAITED, NO_EXPIRY = 1, 2, 4, 8, 16, 32  -- flags of a life
local HAS_RESULT, FREE_ID = 1, 2  -- of an end
local WHOLE = '00000001'  -- `first` and `till` of a pack of one

local function has(flags, flag)
  return math.floor(flags / flag) % 2 == 1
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

-- A number as msgpack, for lists that are put together of bytes: packing each anew takes three times as long.
local function packed_number(number)
  return '\207' .. struct.pack('>I8', number)
end

local read_pack, glance, read_hand, read_end, read_life, read_moved, options_of
do
  local type, pcall, unpack_list, LARGE = type, pcall, cmsgpack.unpack, 2 ^ 53

  -- A list that has numbers and strings at these places.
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

  -- {pack, at, jobs, queue, name, priority, due, pushed, expires, unique key, gate, options, line, bodies}
  local PACK_NUMBERS, PACK_STRINGS = {1, 6, 7, 8, 9}, {4, 5, 10, 12, 13}
  function read_pack(data)
    local pack = read(data, PACK_NUMBERS, PACK_STRINGS)
    if not pack or pack[2] ~= 0 or pack[3] ~= 1 or (pack[11] ~= false and type(pack[11]) ~= 'string') then return nil end
    local bodies = type(pack[14])
    return (bodies == 'string' or bodies == 'number' and pack[14] > 0) and pack or nil
  end

  -- For the hot paths: a pack that has no key and no gate, and of which a script needs no more than its options and the
  -- size of its bodies. Who gets it looks at the rest.
  function glance(data)
    local fine, pack = pcall(unpack_list, data)
    return fine and type(pack) == 'table' and pack[2] == 0 and pack[3] == 1 and pack[10] == '' and pack[11] == false
      and type(pack[12]) == 'string' and type(pack[14]) == 'string' and pack or read_pack(data)
  end

  -- {epoch, queue, pool, assigned, taken, started, jobs, has, run, how long results are kept or -1}
  local HAND_NUMBERS, HAND_STRINGS = {1, 4, 5, 6, 8, 10}, {2, 3, 9}
  function read_hand(data)
    return read(data, HAND_NUMBERS, HAND_STRINGS)
  end

  -- Both end with the last run: epoch, hand, place, done, node, assigned, taken, started.
  -- {jobs, state, finished, flags, results until, …}
  local END_NUMBERS, END_STRINGS = {2, 3, 4, 5, 6, 7, 8, 9, 11, 12, 13}, {10}
  function read_end(data)
    local over = read(data, END_NUMBERS, END_STRINGS)
    return over and over[2] >= COMPLETED and over[2] <= FORGOTTEN and over[2] % 1 == 0 and over or nil
  end

  -- {attempts, losses, doubts, step, flags, due, …}
  local LIFE_NUMBERS, LIFE_STRINGS = {1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 12, 13, 14}, {11}
  function read_life(data)
    local life = read(data, LIFE_NUMBERS, LIFE_STRINGS)
    return life and (life[4] == 0 or life[4] == 1) and life or nil
  end

  -- Of a pack's one run: its line, or its session and hand.
  function read_moved(data)
    local runs = read(data, {}, {})
    local run = runs and runs[1]
    if type(run) ~= 'table' then return nil end
    if type(run[3]) == 'string' or (type(run[3]) == 'number' and type(run[4]) == 'number') then return run[3], run[4] end
  end

  -- What scripts need of core/storing/options.py. A job whose options can't be read is failed by who takes it.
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

local function hands_key(session, state)
  return P .. 'hands:' .. session .. (state == ASSIGNED and ':new' or '')
end

-- A session's hands of this state, of one queue or of all, the oldest first; and their fields.
local function hands_of(session, state, queue)
  local all, numbers, at, hands, names = CALL('HGETALL', hands_key(session, state)), {}, {}, {}, {}
  for i = 1, #all, 2 do
    local number = tonumber(all[i])
    if number and number > 0 then numbers[#numbers + 1], at[number] = number, i end
  end
  table.sort(numbers)
  for _, number in ipairs(numbers) do
    local hand, n = read_hand(all[at[number] + 1]), #hands + 1
    if hand and (not queue or hand[2] == queue) then hands[n], names[n] = hand, all[at[number]] end
  end
  return hands, names
end

local function runs_in(hands)
  local runs = {}
  for i, hand in ipairs(hands) do runs[i] = hand[9] end
  return runs
end
