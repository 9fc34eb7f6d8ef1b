-- needs: reading, note_row, records
-- A: runs of one job each, stored or not, by their records; those that are gone are left out.
local out = {}
for i, r in ipairs(jobs_named(A)) do add_record(out, r, id_in(A[i])) end
return answer(out)
