-- needs: changing
-- Arg = {id}. Returns 0 if it is cancelled, 1 if its node was asked to stop it, 2 if it had ended.
local r = job_by_id(A[Arg.id])
if not r then return refuse('not found') end
if not is_live(r.state) then return reply(2) end
local is_running = r.state == RUNNING
if is_running then stop(r) else move(r, E_CANCEL) end
if not is_running then make_saga_due(r) end
flush()
wake(not is_running)
return reply(is_running and 1 or 0)
