-- needs: reading, note_row, records
-- A: runs, by their jobs' records; those that are gone are left out.
local out = {}
for i, r in ipairs(jobs_of(A)) do add_record(out, r, cut(A[i], 23)) end
return answer(out)
