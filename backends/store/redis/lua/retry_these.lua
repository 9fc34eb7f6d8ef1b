-- needs: changing
-- A: {ids, for each its last token or false}. Returns the number retried. The others are unchanged.
local went = 0
for i, r in ipairs(jobs_by_id(A[1])) do
  local token = A[2][i]
  if r and r.state == FAILED and (not token or has_token(r, token)) and not key_holder(r)
    and move(r, E_OPERATOR_RETRY) then went = went + 1 end
end
if went > 0 then
  flush()
  wake(false)
end
return answer(went)
