-- needs: changing, failed
-- A: {queue or '', place to look from, how many to look at, until when they failed or 0: now}. How many are ready again,
-- how many stay, for another job has their key, where to go on, until when, whether to.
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
