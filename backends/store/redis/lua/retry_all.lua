-- needs: changing, failed
-- A: {queue or '', start index, scan limit, latest failure time or 0 for now}.
-- Returns the number retried, the number skipped because their unique key is held, the next index, the time used, and
-- whether to continue.
local last_ms = A[4] > 0 and A[4] or NOW
local runs = failed_until(last_ms, A[2], A[3])
local went, stay = 0, 0

for _, r in ipairs(jobs_of(runs)) do
  if r and r.state == FAILED and (A[1] == '' or r.queue == A[1]) then
    if not key_holder(r) and move(r, E_OPERATOR_RETRY) then went = went + 1 else stay = stay + 1 end
  end
end
if went > 0 then
  flush()
  wake(false)
end
return answer(went, stay, A[2] + #runs - went, last_ms, #runs == A[3])
