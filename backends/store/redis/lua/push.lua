-- needs: reading, queues, keys, insert, standing
-- A: {groups of jobs, most jobs of a queue that may wait or run, whether direct dispatch is allowed}.
-- Returns the ids, or true if all are new. Multi-job batches that may contain duplicates are refused, and must be sent
-- as single jobs. A large body is replaced by its index among the arguments from ARGV[3] on.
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

-- A waiting leader may have left a direct dispatch rule.
local group, told = A[1][#A[1]], nil
local q = A[3] and all_new and STORE[5] == '1' and queue_of(group[1])
local to = q and q.order and q.idle and not q.paused and standing(group[1], q.order)
insert(A[1], to and function(run, data)
  SET.hand = to.named
  local keep = (group[9] or group[13]) and -1 or options_of(read_pack(data)).keep  -- as `keep_of`
  told = give(put, to, group[1], run, data, group[8][1], keep)
  RINGS.flows = nil  -- the leader has nothing to do for a workflow until its only job ends
  if STORE[8] then put('ZADD', P .. 'changed', WRITES + 1, to.session) end  -- as `note` in `pools`
end)
NEW_WORK = true
write()
if to then CALL('PUBLISH', to.bell, told) end
return answer(all_new or ids, n, wake(false))
