-- needs: placing, handing
-- A: {session, queues, {ref, epoch, assignment} of the node's running jobs or false}.
local SESSION = A[1]
if CALL('HEXISTS', P .. 's:' .. SESSION, 'node') == 0 then return refuse('session', SESSION) end
local NEW, RUNS = hands_key(SESSION, ASSIGNED), hands_key(SESSION, RUNNING)
local wanted, known, taken = {}, {}, {}  -- queues; assignment to ref to epoch; jobs by queue
for _, name in ipairs(A[2]) do wanted[name] = true end
for _, one in ipairs(A[3] or {}) do list_in(known, tonumber(one[3]) or 0)[one[1]] = one[2] end

-- Append the parts of a running assignment that the node lacks, as {range, assignment, number}.
local function add_lacking(list, hand, number)
  local run, has_got = hand[7], known[number] or {}
  local zero, from, first, till = pack_in(run) * HAND_PLACES, nil, span_of(run)
  for place = first, till do
    local lacks = place < till and has_got[zero + place] ~= hand[1]
    if from and not lacks then list[#list + 1] = {part_name(run, from, place), hand, number} end
    from = lacks and (from or place) or nil
  end
end

-- Call `with` for each item whose batch exists, until the reply is full.
local function each_with_pack(list, with)
  local ids, keys = {}, {}
  for i, one in ipairs(list) do ids[i], keys[i] = cut(one[1], 23), cut(one[1], 1, 18) end
  local packs, lives = fields(P .. 'packs', ids), lives_of(keys)
  for i, one in ipairs(list) do
    if LEFT <= 0 then return end
    local run, data = one[1], packs[i]
    local pack = data and glance(data)
    if data and not (pack and fits(pack, run)) then
      pack = stand_in(run, one[2][2])
      data = cmsgpack.pack(pack)
    end
    if pack and pack[1] == pack_in(run) then with(run, one[2], one[3], data, pack, lives[i], one[4]) end
  end
end

local function heal(run, hand, number, data, pack, life)
  show(run, hand[1], number, data, pack, life)
end

local function take(run, hand, number, data, pack, life, field)
  if of_many(run) then
    local r = jobs_of({run})[1]
    if not (r and r.state == ASSIGNED and r.session == SESSION) then return end
    r = front(r, fitting(r, r.jobs))
    touch(r)
    r.state, r.taken = RUNNING, NOW
    LEFT = LEFT - show(r.run, r.epoch, r.hand, r.data, r.pack, r.life)
    return
  end
  LEFT, hand[5] = LEFT - show(run, hand[1], number, data, pack, life), NOW
  start(pack)
  add(DROP, NEW, field)
  add(PUT, RUNS, field, cmsgpack.pack(hand))
  taken[hand[2]] = (taken[hand[2]] or 0) + 1
end

for _, state in ipairs(A[3] and {RUNNING, ASSIGNED} or {ASSIGNED}) do
  local list, hands, names, numbers = {}, hands_of(SESSION, state)
  for i, hand in ipairs(hands) do
    if wanted[hand[2]] and state == RUNNING then
      add_lacking(list, hand, numbers[i])
    elseif wanted[hand[2]] then
      list[#list + 1] = {hand[7], hand, numbers[i], names[i]}
    end
  end
  each_with_pack(list, state == RUNNING and heal or take)
end
for queue, n in pairs(taken) do
  count_held(SESSION, queue, ASSIGNED, -n)
  count_held(SESSION, queue, RUNNING, n)
end
if next(taken) or #TOUCHED > 0 then flush() end
return with_bodies(answer(OUT))
