-- needs: changing
-- A: {id, its last token or false}.
local r = job_by_id(A[1])
if not r or r.state ~= FAILED then return refuse('not found') end
if A[2] and not has_token(r, A[2]) then return refuse('ran again', r.epoch, r.hand, r.place_in_hand) end
local holder = key_holder(r)
if holder then return refuse('key', holder, r.unique) end
move(r, E_OPERATOR_RETRY)
flush()
wake(false)
return answer()
