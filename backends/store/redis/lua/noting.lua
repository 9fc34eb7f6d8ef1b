-- The shared part of key-value writes, by the rules of core/kv/rules.py. A[1] is {epoch, owner} or false. A[2] has the
-- changes in columns, since a table for each row would cost more than its write. Each row begins with its change's
-- number.
--   1. the number of changes
--   2. by kind, the columns of conditions: change, id, version, unexpired
--   3. by kind, the columns of writes: change, id, wait list or false for a drop, position, from now, and data or feed
--      number or false
--   4. the columns of the feed entries to acknowledge: change, number
--   5. the columns of moves: see note_moves.lua
--   6. sweeps, each {change, kind, wait list, last position, as prefix}
--   7. the rarer fields, each {change, feed entries to add, groups of jobs, whether all must be new, execution or false,
--      the workflow that must have no other feed entries or '', topics, owner or '', feed numbers}
-- An execution is {id, token, whether the change writes entries that are removed with its job}.
local VERSION, held_changes, plan_notes, write_notes = WRITES + 1, nil, nil, nil
do
  local CHANGES, EXPECTS, PUTS, HEARS, _, SWEEPS, RARE = unpack(A[2])
  local HEARD, SAID, ACKED, OTHERS = {}, {}, {}, nil  -- by number: feed entries, their data; entries; by workflow
  local KINDS = {}  -- see `kind_of`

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

  local function read_feed(first, last, most)
    for _, one in ipairs(CALL('ZRANGEBYSCORE', P .. 'told', first, last, 'LIMIT', 0, most)) do
      local fine, n, _, _, data = pcall(cmsgpack.unpack, cut(one, 2))  -- without the list's head, it makes no table
      if fine and type(n) == 'number' then HEARD[n], SAID[n] = one, data end
    end
  end

  local function test_hears(done)
    local of, numbers, first, last = HEARS[1], HEARS[2], math.huge, 0
    if not of then return end
    for _, n in ipairs(numbers) do
      if n < first then first = n end
      if n > last then last = n end
    end
    read_feed(first, last, 3 * #numbers)
    for i, n in ipairs(numbers) do
      if not HEARD[n] then read_feed(n, n, 1) end
      if not HEARD[n] then done[of[i]] = false end
    end
  end

  local function test_expects(done, kind, of, ids, versions, unexpired)
    for i, packed in ipairs(fields(P .. 'notes:' .. kind, ids)) do
      local row = note_row(packed)
      if (row and row[1] or 0) ~= versions[i] or (unexpired[i] and (row and row[3] or 0) <= NOW) then
        done[of[i]] = false
      end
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

  local function holds(rare)
    if rare[6] ~= '' then
      local hears = {}
      for _, n in ipairs(rare[9]) do hears[n] = true end
      for _, n in ipairs(others_of(rare[6])) do
        if not hears[n] then return false end
      end
    end
    if rare[8] ~= '' and not job_by_id(rare[8]) then return false end
    local run = rare[5]
    local r = run and job_by_id(run[1])
    return not run or (r and r.state == RUNNING and has_token(r, run[2]))
  end

  -- Return whether each change's conditions hold, the rarer fields of those that do, and whether any does. The changes
  -- in `failed` don't.
  held_changes = function(failed)
    local done, held, named, any = {}, {}, {}, false
    for c = 1, CHANGES do done[c] = not failed[c] end
    for kind, columns in pairs(EXPECTS) do test_expects(done, kind, unpack(columns)) end
    test_hears(done)
    for _, rare in ipairs(RARE) do
      named[#named + 1] = rare[5] and rare[5][1] or nil
      named[#named + 1] = rare[8] ~= '' and rare[8] or nil
    end
    if named[1] then jobs_by_id(named) end  -- all in one read
    for _, rare in ipairs(RARE) do
      if done[rare[1]] and holds(rare) then held[#held + 1] = rare else done[rare[1]] = false end
    end
    for c = 1, CHANGES do any = any or done[c] end
    return done, held, any
  end

  -- Return a kind's pending writes: the arguments for its hash, and by wait list those for the sorted sets.
  local function kind_of(name)
    local kind = KINDS[name]
    if not kind then
      kind = {key = P .. 'notes:' .. name, puts = {}, drops = {}, swept = {}, joins = {}, leaves = {}, sets = {}}
      KINDS[name] = kind
      check(kind.key, 'hash')
      check(kind.key .. ':lines', 'zset')
    end
    return kind
  end

  local function sweep(kind, from, last, as_prefix)
    local key = kind.key
    local lines = as_prefix and CALL('ZRANGEBYLEX', key .. ':lines', '[' .. from, '(' .. from .. '\255') or {from}
    for _, line in ipairs(lines) do
      for _, id in ipairs(CALL('ZRANGEBYSCORE', key .. ':in:' .. line, '-inf', exactly(last))) do
        kind.swept[id], kind.drops[#kind.drops + 1] = true, id
        append(kind.leaves, line, id)
      end
    end
  end

  -- The last write of an entry counts. Equal entries, like the plans of workflows that advance together, share a row.
  local function put_or_drop(kind, done, of, ids, lines, places, from_now, values)
    local olds, seen, puts, n = fields(kind.key, ids), {}, kind.puts, 0
    local last_line, last_place, last_data, packed
    for i = #ids, 1, -1 do
      local id, line, data = ids[i], lines[i], values[i]
      if done[of[i]] and not seen[id] then
        local old = olds[i] and not kind.swept[id] and note_row(olds[i])
        seen[id] = true
        if old and old[2] ~= line then append(kind.leaves, old[2], id) end
        data = line and (SAID[data] or type(data) == 'string' and data or old and old[4])
        if data then
          local place = from_now[i] and places[i] + NOW or places[i]
          if line ~= last_line or place ~= last_place or data ~= last_data then
            last_line, last_place, last_data, packed = line, place, data, cmsgpack.pack({VERSION, line, place, data})
          end
          puts[n + 1], puts[n + 2], n = id, packed, n + 2
          append(kind.joins, line, exactly(place), id)
        elseif not line then
          kind.drops[#kind.drops + 1] = id
        end
      end
    end
  end

  local function name_sets(kind, lists)
    local prefix, sets = kind.key .. ':in:', kind.sets
    for line in pairs(lists) do
      if not sets[line] then
        sets[line] = prefix .. line
        check(sets[line], 'zset')
      end
    end
  end

  -- Do all reads and type checks, since nothing may fail afterwards. A job's first entry needs a `flush`.
  plan_notes = function(done, held)
    for _, one in ipairs(SWEEPS) do
      if done[one[1]] then sweep(kind_of(one[2]), unpack(one, 3)) end
    end
    for name, columns in pairs(PUTS) do put_or_drop(kind_of(name), done, unpack(columns)) end
    for _, kind in pairs(KINDS) do
      name_sets(kind, kind.leaves)
      name_sets(kind, kind.joins)
    end
    for i, c in ipairs(HEARS[1] or {}) do
      if done[c] then ACKED[#ACKED + 1] = HEARD[HEARS[2][i]] end
    end
    for _, rare in ipairs(held) do
      if rare[5] and rare[5][3] then note_job(rare[5][1]) end
      if rare[8] ~= '' then note_job(rare[8]) end
      for _, topic in ipairs(rare[7]) do RINGS[topic] = true end
    end
  end

  local function write_kind(kind)
    local filled, emptied, sets = {}, {}, kind.sets
    bulk('HDEL', kind.key, kind.drops)
    bulk('HSET', kind.key, kind.puts)
    for line, ids in pairs(kind.leaves) do
      bulk('ZREM', sets[line], ids)
      if not kind.joins[line] and CALL('EXISTS', sets[line]) == 0 then emptied[#emptied + 1] = line end
    end
    for line, list in pairs(kind.joins) do
      bulk('ZADD', sets[line], list)
      local n = #filled
      filled[n + 1], filled[n + 2] = '0', line
    end
    bulk('ZREM', kind.key .. ':lines', emptied)
    bulk('ZADD', kind.key .. ':lines', filled)
  end

  write_notes = function()
    for _, kind in pairs(KINDS) do write_kind(kind) end
    bulk('ZREM', P .. 'told', ACKED)
  end
end
