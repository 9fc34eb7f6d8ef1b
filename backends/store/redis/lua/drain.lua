-- needs: reading, queues, pools, note_row, noting
-- A: {node, the one change that writes or drops its key-value entry}.
plan_notes({true}, {})
wrote()
write_notes()
local session = STORE[8] and CALL('HGET', P .. 'sessions', A[1])
if session then note(session) end
ring('nodes')
wake(true)
return answer()
