-- needs: changing
-- A: {id}. Returns 0 if it is cancelled, 1 if its node was asked to stop it, 2 if it had ended.
local r = job_by_id(A[1])
if not r then return refuse('not found') end
if not is_live(r.state) then return answer(2) end
local runs = r.state == RUNNING
if runs then stop(r) else move(r, E_CANCEL) end
flush()
wake(not runs)
return answer(runs and 1 or 0)
