-- needs: reading, note_row, records
-- A: {id}.
local out = {}
add_record(out, job_by_id(A[1]), A[1])
return answer(out[1] or false)
