-- Storing ranges. Before changing one, an operation calls `touch`, which removes it from its wait list, assignment or
-- end. `flush` stores each under its new state, in few commands. Touching a part removes the whole range, and `flush`
-- restores the untouched parts.
local OVER = {[COMPLETED] = 'completed', [FAILED] = 'failed', [CANCELLED] = 'cancelled', [FORGOTTEN] = 'forgotten'}
local TOUCHED, FREED = {}, {}  -- ranges; {unique key, batch} of the keys to free

local function isolated(losses)
  return losses >= ISOLATE_AT
end

-- Return the result TTL for an assignment row, or -1 if the job's end affects more than its own row.
local function keep_of(id, pack)
  return (pack[10] ~= '' or pack[11] or of_flow(id, pack)) and -1 or options_of(pack).keep
end

local function free_unique(pack)
  if pack[10] ~= '' then FREED[#FREED + 1] = {pack[10], pack[1]} end
end

-- Add a range to a wait list at `place`, or remove it if that is nil.
local stand_run
do
  local SETS, FOR_GATE = {}, {}  -- by wait list: its sorted set; whether its jobs await admission
  function stand_run(run, line, queue, place, jobs)
    local key, score = SETS[line], place and exactly(place)
    if not key then
      key = P .. 'waits:' .. line
      SETS[line], FOR_GATE[line] = key, line ~= queue and begins(line, LINE_FOR_GATE)
      if line ~= queue and begins(line, '/') then NAMED[key] = {P .. 'waits', line} end
    end
    list_run(key, run, score, jobs)
    if line == LINE_LATER and line ~= queue then list_run(P .. 'later:' .. queue, run, score, jobs) end
    if FOR_GATE[line] then list_run(P .. 'asks:' .. queue, run, place and 0, jobs) end
  end
end

local touch, flush, drop_run
do
  local CUT, THINNED = {}, {}  -- ranges with touched parts; multi-job batches that lose ranges, by id

  local function stand(r, place)
    stand_run(r.run, r.line, r.queue, place, r.jobs)
    if can_expire(r) then own_note('expires', r.key, '', r.expires, place and r.run) end
  end

  -- n: 1 as it comes into its session, -1 as it leaves.
  local function hold(r, n)
    count_held(r.session, r.queue, r.state, n * r.jobs)
    if r.jobs > 1 then count_run(hands_key(r.session, r.state), r.jobs, n) end
    if isolated(r.losses) then count(P .. 's:' .. r.session, 'alone', n) end
  end

  local function leave(r)
    if in_line(r.state) then
      stand(r)
    elseif is_held(r.state) then
      hold(r, -1)
      add(DROP, hands_key(r.session, r.state), hand_field(exactly(r.hand), r.first))
      if has(r.flags, CANCEL) then add(SDROP, P .. 's:' .. r.session .. ':stop', r.run) end
    else
      list_run(P .. 'over:' .. OVER[r.state], r.run, nil, r.jobs)
      add(DROP, P .. 'ends', r.key)
      if r.state == FAILED then count(P .. 'q:' .. r.queue, 'failed', -r.jobs) end
    end
  end

  function touch(r)
    if r.touched then return end
    r.touched, TOUCHED[#TOUCHED + 1] = true, r
    local whole = r.whole
    if not whole then return leave(r) end
    if not whole.gone then
      whole.gone, CUT[#CUT + 1] = {}, whole
      whole.place = in_line(whole.state) and tonumber(CALL('ZSCORE', P .. 'waits:' .. whole.line, whole.run) or '') or NOW
      leave(whole)
      add(ZDROP, P .. 'runs', cut(whole.run, 1, 22))
      if whole.moved then add(DROP, P .. 'moved', whole.key) end
    end
    whole.gone[#whole.gone + 1] = r
  end

  -- Restore an untouched part of a range, with its share of the results.
  local function keep_part(whole, first, till)
    if first >= till then return end
    local r = part(whole, first, till)
    TOUCHED[#TOUCHED + 1] = r
    local results = has(r.end_flags, HAS_RESULT) and NOW < r.kept and between(
      CALL('HGET', P .. 'ends:results', whole.key), whole.jobs, first - whole.first, till - whole.first)
    if results then
      add(PUT, P .. 'ends:results', r.key, results)
      add(ZPUT, P .. 'ends:until', exactly(r.kept), r.key)
    end
  end

  local function keep_rest(whole)
    table.sort(whole.gone, function(one, other) return one.first < other.first end)
    local at = whole.first
    for _, r in ipairs(whole.gone) do
      keep_part(whole, at, r.first)
      at = r.first + r.jobs
    end
    keep_part(whole, at, whole.first + whole.jobs)
  end

  -- Forget a range's ids. `pack` is the batch now stored under its id, which may be a newer one.
  function drop_run(run, pack)
    local id, own = cut(run, 23), pack and pack[1] == pack_in(run)
    if of_many(run) then
      add(ZDROP, P .. 'runs', cut(run, 1, 22))
      SET.packed = math.max(0, (SET.packed or tonumber(STORE[10] or '') or 0) - jobs_in_run(run))
      THINNED[id] = own and fits(pack, run) and pack or THINNED[id]
    elseif own then
      add(DROP, P .. 'packs', id)
      if split_id(id) then add(ZDROP, P .. 'counting', id) end
    end
  end

  -- Delete a batch once its last range is gone.
  local function drop_if_empty(id, pack)
    local number, slices = string.format('%014d', pack[1]), {}
    if CALL('ZRANGEBYLEX', P .. 'runs', '[' .. number, '(' .. number .. '~', 'LIMIT', 0, 1)[1] then return end
    each_slice(pack, 0, pack[3], function(field) slices[#slices + 1] = field end)
    bulk('HDEL', P .. 'bodies', slices)
    CALL('HDEL', P .. 'packs', id)
  end

  -- Store a range under its new state, and return its value for `moved`.
  local function enter(r)
    if r.outright then return drop_run(r.run, r.pack) end
    if r.whole then add(ZPUT, P .. 'runs', 0, cut(r.run, 1, 22)) end
    if in_line(r.state) then
      stand(r, r.place)
      return (r.many or r.line ~= (r.pack[13] ~= '' and r.pack[13] or r.queue)) and {r.line}
    end
    if is_held(r.state) then
      hold(r, 1)
      add(PUT, hands_key(r.session, r.state), hand_field(exactly(r.hand), r.first), cmsgpack.pack({r.epoch, r.queue,
        r.pool, r.assigned, r.taken, r.started, r.run, r.repack and -1 or keep_of(r.id, r.pack)}))
      return {r.session, r.hand}
    end
    list_run(P .. 'over:' .. OVER[r.state], r.run, exactly(r.finished), r.jobs)
    add(PUT, P .. 'ends', r.key, cmsgpack.pack({r.jobs, r.state, r.finished, r.end_flags, r.kept, r.epoch, r.hand,
      r.place_in_hand, r.done, r.node, r.assigned, r.taken, r.started}))
    if r.state == FAILED then count(P .. 'q:' .. r.queue, 'failed', r.jobs) end
  end

  local function replace(key, field, before, now)
    if now then
      if now ~= before then add(PUT, P .. key, field, now) end
    elseif before then
      add(DROP, P .. key, field)
    end
  end

  -- Free the unique keys that these jobs still hold.
  local function free_keys()
    local names = {}
    for i, one in ipairs(FREED) do names[i] = one[1] end
    for i, value in ipairs(fields(P .. 'keys', names)) do
      if select(2, read_key(value)) == FREED[i][2] then add(DROP, P .. 'keys', names[i]) end
    end
  end

  -- `first`: as for `write_all`.
  function flush(first)
    for _, whole in ipairs(CUT) do keep_rest(whole) end
    for _, r in ipairs(TOUCHED) do
      local moved = enter(r)
      replace('moved', r.key, r.moved, moved and cmsgpack.pack(moved))
      replace('lives', r.key, r.life, life_of(r))
      if r.repack and not r.outright then add(PUT, P .. 'packs', cut(r.run, 23), cmsgpack.pack(r.pack)) end
    end
    blanked(list_in(DROP, P .. 'bodies'), list_in(PUT, P .. 'bodies'))
    if next(THINNED) then check(P .. 'bodies', 'hash') end
    free_keys()
    write_all(first)
    for id, pack in pairs(THINNED) do drop_if_empty(id, pack) end
  end
end

-- Set a flag in a job's `lives` row. The job keeps its position, but becomes a range of its own.
local function flag(r, which)
  if r.whole then touch(r) end
  r.flags = with(r.flags, which)
  if not r.touched then add(PUT, P .. 'lives', r.key, life_of(r)) end
end
