-- needs: placing, queues, insert, note_row, noting
-- A key-value write that may push jobs but moves none. A: see noting.lua; A[3]: most jobs of a queue.
-- Returns whether each change was applied, the version and the time.
if A[1] and not leads(A[1][1], A[1][2]) then return stale() end
local done, held, any = held_changes({})
if not any then return answer(done, VERSION, NOW, 0) end
local groups, fresh, jobs = {}, false, 0
for _, rare in ipairs(held) do
  for _, group in ipairs(rare[3]) do groups[#groups + 1], jobs = group, jobs + #group[7] end
  for _, told in ipairs(rare[2]) do put_news(told[1], told[2], told[3]) end
  fresh = fresh or rare[4]
end
if #groups > 0 then
  local _, n = choose(groups)
  if fresh and n < jobs then return refuse('not fresh') end
  local queue, holds, most, more = full(groups, A[3], n)
  if queue then return refuse('full', queue, holds, most, more) end
  NEW_WORK = n > 0
  if n > 0 then insert(groups) end
end
plan_notes(done, held)
if next(PUT) or #TOUCHED > 0 then
  flush(#WRITE > 0 and write)
elseif #WRITE > 0 then
  write()
else
  wrote()
end
write_notes()
wake(false)
return answer(done, VERSION, NOW, 0)
