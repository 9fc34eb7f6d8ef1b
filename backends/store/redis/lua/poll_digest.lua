-- needs: quiet_writes
-- Arg = {sessions}. Returns a `Digest`; see core/leader/poll_cache.py.
local counters = {}
for i, session in ipairs(A[Arg.sessions]) do
  counters[i] = tonumber(CALL('HGET', P .. 's:' .. session, 'counter') or '') or 0
end
return reply(poll_digest(), counters, NOW)
