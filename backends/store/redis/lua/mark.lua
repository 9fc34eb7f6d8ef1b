-- needs: values
-- A: {session, {range, epoch, assignment}}, all batches of one. Returns the indexes of refused jobs.
local key, numbers, refused, marked = hands_key(A[1], RUNNING), {}, {}, {}
for i, one in ipairs(A[2]) do numbers[i] = one[3] end
for i, data in ipairs(fields(key, numbers)) do
  local hand, one = read_hand(data), A[2][i]
  if not (hand and hand[7] == one[1] and hand[1] == one[2]) then
    refused[#refused + 1] = i
  elseif hand[6] == 0 then
    hand[6] = NOW
    marked[#marked + 1], marked[#marked + 2] = one[3], cmsgpack.pack(hand)
  end
end
if #marked > 0 then
  wrote()
  bulk('HSET', key, marked)
end
return answer(refused)
