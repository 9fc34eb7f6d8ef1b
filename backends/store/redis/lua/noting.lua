-- The shared part of key-value writes, by the rules of core/kv/rules.py. A[1] is {epoch, owner} or false.
-- A[2] has the changes, each {writes, conditions, change feed numbers to acknowledge, moves, feed entries to add,
-- groups of jobs, whether all must be new, execution or false, the workflow that must have no other feed entries or '',
-- topics, owner or ''}. Trailing fields that are empty are left out.
-- A condition is {kind, id, version, unexpired}. A write is {kind, id, wait list, position, from now, data or feed
-- number or false}, {kind, id} for a drop, or {kind, false, wait list, last position, as prefix} for a sweep.
-- An execution is {id, token, whether the change writes entries that are removed with its job}.
local VERSION, held_changes, plan_notes, write_notes = WRITES + 1, nil, nil, nil
do
  -- key to id to entry or false; number to feed entry or false; workflow to feed numbers
  local ROWS, HEARD, OTHERS = {}, {}, nil
  -- command to key to arguments; changed wait lists
  local LISTS, LINES = {HDEL = {}, HSET = {}, ZREM = {}, ZADD = {}}, {}

  local EMPTY = {__index = {{}, {}, {}, {}, {}, {}, false, false, '', {}, ''}}
  for _, change in ipairs(A[2]) do setmetatable(change, EMPTY) end

  local function append(map, key, one, two)
    local list = map[key]
    if list then
      local n = #list
      list[n + 1], list[n + 2] = one, two
    else
      map[key] = {one, two}
    end
  end

  local function note_job(id)
    local r = job_by_id(id)
    if r and not has(r.flags, HAS_NOTES) then flag(r, HAS_NOTES) end
  end

  local function row_of(key, id)
    local rows = ROWS[key] or {}
    ROWS[key] = rows
    if rows[id] == nil then rows[id] = note_row(CALL('HGET', key, id)) or false end
    return rows[id]
  end

  -- Load many entries in one read.
  local function read_rows(key, writes)
    local rows, ids = ROWS[key] or {}, {}
    ROWS[key] = rows
    for id in pairs(writes) do
      if rows[id] == nil then ids[#ids + 1] = id end
    end
    for i, data in ipairs(fields(key, ids)) do rows[ids[i]] = note_row(data) or false end
  end

  -- Load the entries and change feed entries of all conditions in few reads. Any that this misses are read singly.
  local function read_conditions()
    local expected, first, last, n = {}, math.huge, 0, 0
    for _, change in ipairs(A[2]) do
      for _, one in ipairs(change[2]) do
        expected[one[1]] = expected[one[1]] or {}
        expected[one[1]][one[2]] = true
      end
      for _, number in ipairs(change[3]) do first, last, n = math.min(first, number), math.max(last, number), n + 1 end
    end
    for kind, ids in pairs(expected) do read_rows(P .. 'notes:' .. kind, ids) end
    for _, one in ipairs(n > 2 and CALL('ZRANGEBYSCORE', P .. 'told', first, last, 'LIMIT', 0, 3 * n) or {}) do
      local fine, told = pcall(cmsgpack.unpack, one)
      if fine and type(told) == 'table' and type(told[1]) == 'number' then HEARD[told[1]] = one end
    end
  end

  local function others_of(flow)
    if not OTHERS then
      OTHERS = {}
      for _, one in ipairs(CALL('ZRANGE', P .. 'told', 0, OTHERS_MAX - 1)) do
        local told = cmsgpack.unpack(one)
        append(OTHERS, string.match(told[2], '^[^~]*'), told[1])
      end
    end
    return OTHERS[flow] or {}
  end

  local function holds(change, happens)
    for _, one in ipairs(change[2]) do
      local row = row_of(P .. 'notes:' .. one[1], one[2])
      if (row and row[1] or 0) ~= one[3] or (one[4] and (row and row[3] or 0) <= NOW) then return false end
    end
    local hears = change[9] ~= '' and {}
    for _, n in ipairs(change[3]) do
      HEARD[n] = HEARD[n] or CALL('ZRANGEBYSCORE', P .. 'told', n, n)[1]
      if not HEARD[n] then return false end
      if hears then hears[n] = true end
    end
    if hears then
      for _, n in ipairs(others_of(change[9])) do
        if not hears[n] then return false end
      end
    end
    for _, one in ipairs(change[4]) do
      if one[5] and not happens(one) then return false end
    end
    if change[11] ~= '' and not job_by_id(change[11]) then return false end
    local run = change[8]
    local r = run and job_by_id(run[1])
    return not run or (r and r.state == RUNNING and has_token(r, run[2])) or false
  end

  -- Return whether each change's conditions hold, and those changes. `happens` tests whether a move would apply.
  held_changes = function(happens)
    local done, held, running = {}, {}, {}
    for _, change in ipairs(A[2]) do
      running[#running + 1] = change[8] and change[8][1] or nil
      running[#running + 1] = change[11] ~= '' and change[11] or nil
    end
    jobs_by_id(running)  -- all in one read
    read_conditions()
    for i, change in ipairs(A[2]) do
      done[i] = holds(change, happens)
      if done[i] then held[#held + 1] = change end
    end
    return done, held
  end

  -- Return the sorted set of a wait list that is to change.
  local function set_of(key, line)
    local set = key .. ':in:' .. line
    LINES[set] = LINES[set] or {key, line}
    return set
  end

  local function leaves(key, id, line)
    append(LISTS.ZREM, set_of(key, line), id)
  end

  local function sweep(key, one)
    local lines = one[5] and CALL('ZRANGEBYLEX', key .. ':lines', '[' .. one[3], '(' .. one[3] .. '\255') or {one[3]}
    ROWS[key] = ROWS[key] or {}
    for _, line in ipairs(lines) do
      for _, id in ipairs(CALL('ZRANGEBYSCORE', key .. ':in:' .. line, '-inf', exactly(one[4]))) do
        ROWS[key][id] = false
        append(LISTS.HDEL, key, id)
        leaves(key, id, line)
      end
    end
  end

  local last_line, last_place, last_data, last_packed
  local function packed_row(line, place, data)
    if line ~= last_line or place ~= last_place or data ~= last_data then
      last_line, last_place, last_data, last_packed = line, place, data, cmsgpack.pack({VERSION, line, place, data})
    end
    return last_packed
  end

  local function put_or_drop(key, id, one)
    local old, line, data = row_of(key, id), one[3], one[6]
    if old and old[2] ~= line then leaves(key, id, old[2]) end
    if not line then return append(LISTS.HDEL, key, id) end
    if type(data) == 'number' then data = cmsgpack.unpack(HEARD[data])[4] end
    data = data or (old and old[4])
    if not data then return end
    local place = one[4] + (one[5] and NOW or 0)
    append(LISTS.HSET, key, id, packed_row(line, place, data))
    append(LISTS.ZADD, set_of(key, line), exactly(place), id)
  end

  -- Do all reads and type checks, since nothing may fail afterwards. A job's first entry needs a `flush`.
  plan_notes = function(held)
    local last = {}
    for _, change in ipairs(held) do
      for _, one in ipairs(change[1]) do
        local key = P .. 'notes:' .. one[1]
        last[key] = last[key] or {}
        if one[2] then last[key][one[2]] = one else sweep(key, one) end
      end
      for _, n in ipairs(change[3]) do append(LISTS.ZREM, P .. 'told', HEARD[n]) end
      if change[8] and change[8][3] and change[8][1] then note_job(change[8][1]) end
      if change[11] ~= '' then note_job(change[11]) end
      for _, topic in ipairs(change[10]) do RINGS[topic] = true end
    end
    for key, writes in pairs(last) do
      check(key, 'hash')
      check(key .. ':lines', 'zset')
      read_rows(key, writes)
      for id, one in pairs(writes) do put_or_drop(key, id, one) end
    end
    for line in pairs(LINES) do check(line, 'zset') end
  end

  write_notes = function()
    for _, command in ipairs({'HDEL', 'HSET', 'ZREM', 'ZADD'}) do
      for key, list in pairs(LISTS[command]) do bulk(command, key, list) end
    end
    local filled = {}
    for key, line in pairs(LINES) do
      if LISTS.ZADD[key] then
        append(filled, line[1], '0', line[2])
      elseif CALL('EXISTS', key) == 0 then
        CALL('ZREM', line[1] .. ':lines', line[2])
      end
    end
    for key, list in pairs(filled) do bulk('ZADD', key .. ':lines', list) end
  end
end
