-- Where a job is stored. Before an act changes one it calls `touch`, which takes it out of its line, hand or end;
-- `flush` puts each into that of its new state, and writes everything in few commands.
local OVER = {[COMPLETED] = 'completed', [FAILED] = 'failed', [CANCELLED] = 'cancelled', [FORGOTTEN] = 'forgotten'}
local TOUCHED, FREED = {}, {}  -- jobs; {unique key, pack} of those to be freed

local function isolated(losses)
  return losses >= ISOLATE_AT
end

-- What a hand says of a job: how long its result is kept, or -1 where its end means more than its own row.
local function keep_of(id, pack)
  return (pack[10] ~= '' or pack[11] or of_flow(id, pack)) and -1 or options_of(pack).keep
end

local function free_unique(pack)
  if pack[10] ~= '' then FREED[#FREED + 1] = {pack[10], pack[1]} end
end

local touch, flush
do
  -- Into its line, with `place`, or out of it.
  local function stand(r, place)
    local line, where, score = r.line, place and ZPUT or ZDROP, place and exactly(place)
    local function set(key, at)
      if place then add(where, P .. key, at, r.run) else add(where, P .. key, r.run) end
    end
    set('waits:' .. line, score)
    if line == LINE_LATER then set('later:' .. r.queue, score) end
    if begins(line, LINE_FOR_GATE) then set('asks:' .. r.queue, 0) end
    if begins(line, '/') then NAMED[P .. 'waits:' .. line] = {P .. 'waits', line} end
    if can_expire(r) then own_note('expires', cut(r.run, 1, 14), '', r.expires, place and r.id) end
  end

  -- n: 1 as it comes into its session, -1 as it leaves.
  local function hold(r, n)
    count_held(r.session, r.queue, r.state, n)
    if isolated(r.losses) then count(P .. 's:' .. r.session, 'alone', n) end
  end

  function touch(r)
    if r.touched then return end
    r.touched, TOUCHED[#TOUCHED + 1] = true, r
    if in_line(r.state) then
      stand(r)
    elseif is_held(r.state) then
      hold(r, -1)
      add(DROP, hands_key(r.session, r.state), exactly(r.hand))
      if has(r.flags, CANCEL) then add(SDROP, P .. 's:' .. r.session .. ':stop', r.run) end
    else
      add(ZDROP, P .. 'over:' .. OVER[r.state], r.run)
      add(DROP, P .. 'ends', r.key)
      if r.state == FAILED then count(P .. 'q:' .. r.queue, 'failed', -1) end
    end
  end

  -- Returns what `moved` has to say of it.
  local function enter(r)
    if in_line(r.state) then
      stand(r, r.place)
      return r.line ~= (r.pack[13] ~= '' and r.pack[13] or r.queue) and {0, 1, r.line}
    end
    if is_held(r.state) then
      hold(r, 1)
      add(PUT, hands_key(r.session, r.state), exactly(r.hand), cmsgpack.pack({r.epoch, r.queue, r.pool, r.assigned,
        r.taken, r.started, 1, 1, r.run, r.repack and -1 or keep_of(r.id, r.pack)}))
      return {0, 1, r.session, r.hand}
    end
    if r.outright then return add(DROP, P .. 'packs', r.id) end
    add(ZPUT, P .. 'over:' .. OVER[r.state], exactly(r.finished), r.run)
    add(PUT, P .. 'ends', r.key, cmsgpack.pack({1, r.state, r.finished, r.end_flags, r.kept, r.epoch, r.hand,
      r.place_in_hand, r.done, r.node, r.assigned, r.taken, r.started}))
    if r.state == FAILED then count(P .. 'q:' .. r.queue, 'failed', 1) end
  end

  local function replace(key, field, before, now)
    if now then
      if now ~= before then add(PUT, P .. key, field, now) end
    elseif before then
      add(DROP, P .. key, field)
    end
  end

  -- Those unique keys go that are still the jobs' own.
  local function free_keys()
    local names = {}
    for i, one in ipairs(FREED) do names[i] = one[1] end
    for i, value in ipairs(fields(P .. 'keys', names)) do
      if select(2, read_key(value)) == FREED[i][2] then add(DROP, P .. 'keys', names[i]) end
    end
  end

  function flush()
    for _, r in ipairs(TOUCHED) do
      local moved = enter(r)
      replace('moved', cut(r.run, 1, 14), r.moved, moved and cmsgpack.pack({moved}))
      replace('lives', r.key, r.life, life_of(r))
      if r.repack and not r.outright then add(PUT, P .. 'packs', r.id, cmsgpack.pack(r.pack)) end
    end
    free_keys()
    write_all()
  end
end
