-- needs: reading
-- A: ids. The state of each, or -1 where it is gone.
local out = {}
for i, r in ipairs(jobs_by_id(A)) do out[i] = r and r.state or -1 end
return answer(out)
