-- needs: changing, handing
-- A: {session, queues, {run, epoch, hand} of what the node runs or false}.
local SESSION = A[1]
if CALL('HEXISTS', P .. 's:' .. SESSION, 'node') == 0 then return refuse('session', SESSION) end
local wanted, known = {}, {}
for _, name in ipairs(A[2]) do wanted[name] = true end
for _, one in ipairs(A[3] or {}) do known[one[3] .. ' ' .. one[1]] = one[2] end

-- Shows the hands of this state that the node asks for and does not have. `take` is called with each, while there is
-- room for more.
local function hand_over(state, take)
  local all, names = hands_of(SESSION, state)
  local wants, ids, keys = {}, {}, {}
  for i, hand in ipairs(all) do
    if wanted[hand[2]] and (take or known[names[i] .. ' ' .. hand[9]] ~= hand[1]) then
      local n = #wants + 1
      wants[n], ids[n], keys[n] = i, cut(hand[9], 23), cut(hand[9], 1, 18)
    end
  end
  local packs, lives = fields(P .. 'packs', ids), fields(P .. 'lives', keys)
  for i, at in ipairs(wants) do
    if LEFT <= 0 then return end
    local hand, data = all[at], packs[i]
    local pack = data and glance(data)
    if data and not pack then
      pack = stand_in(hand[9], hand[2])
      data = cmsgpack.pack(pack)
    end
    if pack and pack[1] == pack_in(hand[9]) then
      local size = show(hand[9], hand[1], tonumber(names[at]), data, pack, lives[i])
      if take then take(names[at], hand, pack, size) end
    end
  end
end

local taken = {}  -- by queue
local NEW, RUNS = hands_key(SESSION, ASSIGNED), hands_key(SESSION, RUNNING)
if A[3] then hand_over(RUNNING) end
hand_over(ASSIGNED, function(field, hand, pack, size)
  LEFT, hand[5] = LEFT - size, NOW
  start(pack)
  add(DROP, NEW, field)
  add(PUT, RUNS, field, cmsgpack.pack(hand))
  taken[hand[2]] = (taken[hand[2]] or 0) + 1
end)
for queue, n in pairs(taken) do
  count_held(SESSION, queue, ASSIGNED, -n)
  count_held(SESSION, queue, RUNNING, n)
end
if next(taken) then flush() end
return answer(OUT)
