-- needs: placing
-- A: {session, {run, epoch, hand}}. As mark.lua, where some may be of packs of many.
local key, names, refused, others, runs = hands_key(A[1], RUNNING), {}, {}, {}, {}
for i, one in ipairs(A[2]) do names[i] = hand_field(one[3], (span_of(one[1]))) end
for i, data in ipairs(fields(key, names)) do
  local hand, one = read_hand(data), A[2][i]
  if not (hand and hand[7] == one[1] and hand[1] == one[2]) then
    others[#others + 1], runs[#runs + 1] = i, one[1]
  elseif hand[6] == 0 then
    hand[6] = NOW
    add(PUT, key, names[i], cmsgpack.pack(hand))
  end
end

-- A job that shares its hand's row is cut out of it.
for n, r in ipairs(jobs_named(runs)) do
  local one = A[2][others[n]]
  if not (r and r.state == RUNNING and r.session == A[1] and has_token(r, {one[2], tonumber(one[3]), r.first})) then
    refused[#refused + 1] = others[n]
  elseif r.started == 0 then
    touch(r)
    r.started = NOW
  end
end
if next(PUT) or #TOUCHED > 0 then flush() end
return answer(refused)
