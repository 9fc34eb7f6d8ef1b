-- What a node gets: {run, epoch, hand, pack, false or {life, error, bodies that are not in the pack}} by turns. A life
-- that can't be read is empty, and its job is failed. `show` returns the size of the bodies.
local OUT, LEFT = {}, TAKE_MAX  -- and how many bytes of arguments this act may still hand out

local function show(run, epoch, hand, data, pack, life)
  local n, bodies, more = #OUT, pack[14], false
  local apart = type(bodies) == 'number'
  if life or apart then
    local read = read_life(life)
    more = {life and (read and life or ''),
      read and has(read[5], HAS_ERROR) and CALL('HGET', P .. 'lives:error', cut(run, 1, 18)) or '',
      apart and CALL('HGET', P .. 'bodies', cut(run, 1, 14)) or ''}
  end
  OUT[n + 1], OUT[n + 2], OUT[n + 3], OUT[n + 4], OUT[n + 5] = run, epoch, hand, data, more
  return apart and bodies or #bodies
end

-- The job is being taken by its node: a key that is held until then is free.
local function start(pack)
  if pack[10] ~= '' and options_of(pack).holds == UNTIL_STARTED then free_unique(pack) end
end
