-- needs: values, start_marks
-- Arg = {session, marks}. Returns the indexes of refused jobs.
local key = assignments_key(A[Arg.session], RUNNING)
local refused, marked = start_marks(key, A[Arg.marks])
if #marked > 0 then
  wrote()
  bulk('HSET', key, marked)
end
return reply(refused)
