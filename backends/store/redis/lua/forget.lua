-- needs: changing, failed
-- A: {ids or false, queue or '', start index, scan limit, latest failure time or 0 for now}.
-- Returns the number deleted, the next index, the time used, and whether to continue.
local last_ms, went = A[5] > 0 and A[5] or NOW, 0
local jobs = A[1] and jobs_by_id(A[1]) or jobs_of(failed_until(last_ms, A[3], A[4]))
for _, r in ipairs(jobs) do
  if r and (A[2] == '' or r.queue == A[2]) and move(r, E_FORGET) then went = went + 1 end
end
if went > 0 then
  flush()
  for topic in pairs(RINGS) do ring(topic) end
end
return answer(went, A[3] + #jobs - went, last_ms, not A[1] and #jobs == A[4])
