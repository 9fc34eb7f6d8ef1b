-- What an act is going to write, by key. Of one key, what is dropped goes before what is put.
local PUT, DROP, ZPUT, ZDROP, SPUT, SDROP = {}, {}, {}, {}, {}, {}  -- key to a list of arguments
local COUNT = {}  -- hash to field to a number to be added
local MORE = {}  -- sorted set or hash of runs to what is added to `more_in`
local POPPED = {}  -- sorted set to how many of its first members go, before all else
local NAMED = {}  -- sorted set of a line to {the set that names it unless it is empty, its name}
local NEWS = {}  -- {an id, a state, data}

local function list_in(where, key)
  local list = where[key]
  if not list then
    list = {}
    where[key] = list
  end
  return list
end

local function add(where, key, one, two)
  local list = list_in(where, key)
  list[#list + 1] = one
  if two ~= nil then list[#list + 1] = two end
end

local function count(key, field, n)
  local counts = list_in(COUNT, key)
  counts[field] = (counts[field] or 0) + n
end

-- A run of so many jobs joins (1) or leaves (-1) a sorted set or a hash.
local function count_run(key, jobs, n)
  if jobs > 1 then MORE[key] = (MORE[key] or 0) + n * (jobs - 1) end
end

-- Into a sorted set, with a score, or out of it; `jobs` where the caller knows them.
local function list_run(key, run, score, jobs)
  if score then add(ZPUT, key, score, run) else add(ZDROP, key, run) end
  count_run(key, jobs or jobs_in_run(run), score and 1 or -1)
end

-- So many jobs of a queue more are assigned to a session, or run there.
local function count_held(session, queue, state, n)
  count(P .. 's:' .. session .. ':q', queue, n)
  count(P .. 'q:' .. queue, state == ASSIGNED and 'assigned' or 'running', n)
end

-- The store's own notes, which never change their line; see note_row.lua. Without data it is dropped.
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

  -- Nothing of what is written may fail: the writes before it would stay.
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

  -- Whose jobs are more or fewer now: as `note`, of all at once.
  local function note_holders()
    local list, from = {}, #P + 1
    for key, counts in pairs(COUNT) do
      if byte(key, from) == 115 then  -- an s: a session's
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

  -- A key that is empty begins anew, whatever another program has done to it.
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
      if CALL('EXISTS', key) == 1 then CALL('ZADD', one[1], 0, one[2]) else CALL('ZREM', one[1], one[2]) end
    end
    if STORE[8] then note_holders() end
    if #NEWS > 0 then ring('flows') end
  end
end
