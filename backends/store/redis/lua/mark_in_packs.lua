-- needs: placing
-- A: {session, {range, epoch, assignment}}. Like mark.lua, but also for multi-job batches.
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

-- Split started jobs out of a shared assignment row. Neighbours stay together, as they usually end together.
local begun = {}
for n, r in ipairs(jobs_named(runs)) do
  local one = A[2][others[n]]
  if not (r and r.state == RUNNING and r.session == A[1] and has_token(r, {one[2], tonumber(one[3]), r.first})) then
    refused[#refused + 1] = others[n]
  elseif r.started == 0 then
    r.started, begun[#begun + 1] = NOW, r
  end
end
table.sort(begun, function(one, other) return one.key < other.key end)
local from = 1
for n, r in ipairs(begun) do
  local after = begun[n + 1]
  if not (r.whole and after and after.whole == r.whole and after.first == r.first + 1) then
    local piece = n > from and part(r.whole, begun[from].first, r.first + 1) or r
    touch(piece)
    piece.started, from = NOW, n + 1
  end
end
if next(PUT) or #TOUCHED > 0 then flush() end
return answer(refused)
