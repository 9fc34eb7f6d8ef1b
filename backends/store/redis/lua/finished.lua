-- Return up to n completed and cancelled ranges, oldest end first, as {range, finished, state name}. `from` has the
-- number to skip for each state name.
local function oldest_finished(n, from)
  local all = {}
  if n <= 0 then return all end
  local function read(name)
    return CALL('ZRANGE', P .. 'over:' .. name, from[name], from[name] + n - 1, 'WITHSCORES')
  end
  local one, two, i, j = read('completed'), read('cancelled'), 1, 1
  while #all < n and (one[i] or two[j]) do
    local a, b = tonumber(one[i + 1] or ''), tonumber(two[j + 1] or '')
    if not b or (a and (a < b or a == b and ref_in(one[i]) < ref_in(two[j]))) then
      all[#all + 1], i = {one[i], a, 'completed'}, i + 2
    else
      all[#all + 1], j = {two[j], b, 'cancelled'}, j + 2
    end
  end
  return all
end

-- Return how many ranges of each state spare.lua has processed.
local function spared()
  local found = CALL('HMGET', KEYS[1], 'spared_completed', 'spared_cancelled')
  return {completed = tonumber(found[1] or '') or 0, cancelled = tonumber(found[2] or '') or 0}
end
