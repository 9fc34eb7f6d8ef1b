-- needs: reading, note_row, records
-- A: ids of jobs, by their records; those that are unknown are left out.
local out = {}
for i, r in ipairs(jobs_by_id(A)) do add_record(out, r, A[i]) end
return answer(out)
