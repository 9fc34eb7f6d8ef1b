-- needs: reading, queues, keys, insert, standing
-- A: {groups of jobs, most jobs of a queue that may wait or run, whether an order may give the one job away}. Answers
-- with ids, or true where all are new. Packs of many whose jobs may be known are refused: those have to come one by one.
-- In place of a large body stands its place among ARGV[3] and those after it.
for _, group in ipairs(ARGV[3] and A[1] or {}) do
  for i, body in ipairs(group[8]) do
    if type(body) == 'number' then group[8][i] = ARGV[2 + body] end
  end
end
local doubtful = doubtful_packs(A[1])
if #doubtful > 0 then return refuse('singly', doubtful) end
local ids, n, all_new = choose(A[1])
local queue, holds, most, more = full(A[1], A[2], n)
if queue then return refuse('full', queue, holds, most, more) end
if n == 0 then return answer(ids, 0, false) end

-- The leader waits, and may have left an order.
local group, told = A[1][1], nil
local q = A[3] and STORE[5] == '1' and queue_of(group[1])
local to = q and q.order and q.idle and not q.paused and standing(group[1], q.order)
insert(A[1], to and function(run, data)
  SET.hand = to.named
  told = give(put, to, group[1], run, data, group[8][1], group[9] and -1 or options_of(read_pack(data)).keep)
  if STORE[8] then put('ZADD', P .. 'changed', WRITES + 1, to.session) end  -- as `note` in `pools`
end)
NEW_WORK = true
write()
if to then CALL('PUBLISH', to.bell, told) end
return answer(all_new or ids, n, wake(false))
