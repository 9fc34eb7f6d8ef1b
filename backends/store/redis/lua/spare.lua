-- needs: values, pieces, finished
-- A: {bytes to free, most ranges to scan}. Drops the arguments of completed and cancelled jobs, which never run again,
-- oldest first. State, result and history stay. Returns the bytes freed, and whether there may be more.
local from, freed, seen, bare, apart = spared(), 0, 0, {}, {}
local all = oldest_finished(A[2], from)
for _, one in ipairs(all) do
  if freed >= A[1] then break end
  seen, from[one[3]] = seen + 1, from[one[3]] + 1
  local id = cut(one[1], 23)
  local pack = read_pack(CALL('HGET', P .. 'packs', id))
  local own = pack and pack[1] == pack_in(one[1]) and fits(pack, one[1])
  if own and pack[3] > 1 then
    freed = freed + bytes_of(pack, span_of(one[1]))
    blank(pack, span_of(one[1]))
  elseif own and pack[14] ~= '' then
    if type(pack[14]) == 'number' then apart[#apart + 1] = cut(one[1], 1, 18) end
    freed, pack[14] = freed + (type(pack[14]) == 'number' and pack[14] or #pack[14]), ''
    bare[#bare + 1], bare[#bare + 2] = id, cmsgpack.pack(pack)
  end
end
local thinner = {}
blanked(apart, thinner)
check(P .. 'bodies', 'hash')
SET.spared_completed, SET.spared_cancelled = from.completed, from.cancelled
wrote()
bulk('HDEL', P .. 'bodies', apart)
bulk('HSET', P .. 'bodies', thinner)
bulk('HSET', P .. 'packs', bare)
return answer(freed, seen < #all or #all == A[2])
