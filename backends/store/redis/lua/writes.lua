-- An operation's pending writes, by key. For each key, drops run before puts.
local PUT, DROP, ZPUT, ZDROP, SPUT, SDROP = {}, {}, {}, {}, {}, {}  -- key to a list of arguments
local COUNT = {}  -- hash to field to a number to be added
local MORE = {}  -- sorted set or hash of ranges to the change in `more_in`
local POPPED = {}  -- sorted set to the number of leading members to remove first
local NAMED = {}  -- a wait list's sorted set to {the index that lists it while non-empty, its name}
local NEWS = {}  -- change feed entries: {id, state, data}

local function list_in(where, key)
  local list = where[key]
  if not list then
    list = {}
    where[key] = list
  end
  return list
end

local function add(where, key, one, two)
  local list = where[key] or list_in(where, key)
  local n = #list
  list[n + 1] = one
  if two ~= nil then list[n + 2] = two end
end

local function count(key, field, n)
  local counts = list_in(COUNT, key)
  counts[field] = (counts[field] or 0) + n
end

-- Count a range that joins (n = 1) or leaves (n = -1) a sorted set or hash.
local function count_run(key, jobs, n)
  if jobs > 1 then MORE[key] = (MORE[key] or 0) + n * (jobs - 1) end
end

-- Add a range to a sorted set, or remove it if `score` is nil. `jobs` is optional.
local function list_run(key, run, score, jobs)
  if score then add(ZPUT, key, score, run) else add(ZDROP, key, run) end
  count_run(key, jobs or jobs_in_run(run), score and 1 or -1)
end

-- Add n to the session's and the queue's counts of assigned or running jobs.
local function count_held(session, queue, state, n)
  count(P .. 's:' .. session .. ':q', queue, n)
  count(P .. 'q:' .. queue, state == ASSIGNED and 'assigned' or 'running', n)
end

-- Write an internal key-value entry, or drop it without data. Its wait list never changes; see note_row.lua.
local function own_note(kind, id, line, place, data)
  local key = P .. 'notes:' .. kind
  local set = key .. ':in:' .. line
  NAMED[set] = NAMED[set] or {key .. ':lines', line}
  if data then
    add(PUT, key, id, cmsgpack.pack({WRITES + 1, line, place, data}))
    add(ZPUT, set, exactly(place), id)
  else
    add(DROP, key, id)
    add(ZDROP, set, id)
  end
end

local write_all
do
  local LISTS = {{'HDEL', DROP}, {'HSET', PUT}, {'ZREM', ZDROP}, {'ZADD', ZPUT}, {'SREM', SDROP}, {'SADD', SPUT}}

  -- Check key types first, since a failed write would not undo the earlier ones.
  local function check_keys()
    local types = {}
    for _, one in ipairs(LISTS) do
      for key, list in pairs(one[2]) do
        if list[1] then types[key] = TYPE_OF[one[1]] end
      end
    end
    for key in pairs(COUNT) do types[key] = 'hash' end
    for _, one in pairs(NAMED) do types[one[1]] = 'zset' end
    for key, type in pairs(types) do check(key, type) end
  end

  -- Mark all sessions whose job counts changed, like `note`.
  local function note_holders()
    local list, from = {}, #P + 1
    for key, counts in pairs(COUNT) do
      if byte(key, from) == 115 then  -- 's': a session key
        for _, n in pairs(counts) do
          if n ~= 0 then
            list[#list + 1], list[#list + 2] = WRITES, string.match(key, '^%d+', from + 2)
            break
          end
        end
      end
    end
    pcall(bulk, 'ZADD', P .. 'changed', list)
  end

  local function add_news()
    local n = tonumber(STORE[9] or '') or 0
    for i, one in ipairs(NEWS) do add(ZPUT, P .. 'told', n + i, cmsgpack.pack({n + i, one[1], one[2], one[3]})) end
    SET.news = n + #NEWS
  end

  -- Reset the count of an empty key, whatever another program has done to it.
  local function write_more(key, n)
    local field = cut(key, #P + 1)
    if n > 0 and CALL('EXISTS', key) == 1 then return CALL('HSET', P .. 'more', field, exactly(n)) end
    CALL('HDEL', P .. 'more', field)
  end

  -- `first` is called when all is checked, and may write.
  function write_all(first)
    if #NEWS > 0 then add_news() end
    check_keys()
    for key, n in pairs(MORE) do MORE[key] = n ~= 0 and n + more_in(key) or nil end
    if first then first() end
    wrote()
    for key, n in pairs(POPPED) do CALL('ZREMRANGEBYRANK', key, 0, n - 1) end
    for _, one in ipairs(LISTS) do
      for key, list in pairs(one[2]) do bulk(one[1], key, list) end
    end
    for key, counts in pairs(COUNT) do
      for field, n in pairs(counts) do
        if n ~= 0 then CALL('HINCRBY', key, field, n) end
      end
    end
    for key in pairs(POPPED) do
      if not MORE[key] and CALL('EXISTS', key) == 0 then redis.pcall('HDEL', P .. 'more', cut(key, #P + 1)) end
    end
    for key, n in pairs(MORE) do write_more(key, n) end
    for key, one in pairs(NAMED) do
      if ZPUT[key] then
        CALL('ZADD', one[1], 0, one[2])
      elseif CALL('EXISTS', key) == 0 then
        CALL('ZREM', one[1], one[2])
      end
    end
    if STORE[8] then note_holders() end
    if #NEWS > 0 then ring('flows') end
  end
end
