-- needs: reading, note_row, records
-- A: {id, whether its end is awaited}.
local out, r = {}, job_by_id(A[1])
add_record(out, r, A[1])
if A[2] and r and is_live(r.state) and not has(r.flags, AWAITED) then
  r.flags = with(r.flags, AWAITED)
  wrote()
  CALL('HSET', P .. 'lives', r.key, life_of(r))
end
return answer(out[1] or false)
