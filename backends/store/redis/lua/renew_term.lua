-- needs: kv_row, quiet_writes
-- Arg = {version, ttl_ms, data}: a `Renewal` of core/cluster/leases.py. Replies like kv_write.lua.
local term = read_entry(CALL('HGET', P .. 'notes:term', 'term'))
if not term or term[Entry.version] ~= A[Arg.version] or term[Entry.position] <= NOW then
  return reply({false}, WRITES + 1, NOW, 0)
end
wrote_quietly()
put_entry('term', 'term', NOW + A[Arg.ttl_ms], A[Arg.data])
return reply({true}, WRITES, NOW, 0)
