-- needs: placing, note_row, records
-- A: {id}. Like job.lua, and the job's end will send a notification.
local out, r = {}, job_by_id(A[1])
add_record(out, r, A[1])
if r and is_live(r.state) and not has(r.flags, AWAITED) then
  flag(r, AWAITED)
  flush()
end
return answer(out[1] or false)
