-- needs: reading, views
-- A: {epoch, owner, most ready jobs counted, most isolated jobs shown, the write count of the leader's cached views (0
-- if it has none yet, false if it does not cache)}. The reply ends with the write count to send next or 0, and the
-- total of sessions if only changed ones are shown, or false.
if not leads(A[1], A[2]) then return stale() end
local ready, shown = {}, {}
for _, name in ipairs(CALL('SMEMBERS', P .. 'queues')) do
  if CALL('HGET', P .. 'q:' .. name, 'paused') ~= '1' then
    local n = size_of(P .. 'waits:' .. name)
    if n > 0 then ready[#ready + 1] = {name, math.min(n, A[3])} end
    local line = LINE_ALONE .. name
    for _, r in ipairs(jobs_of(CALL('ZRANGE', P .. 'waits:' .. line, 0, A[4] - 1), name)) do
      if r and r.line == line then shown[#shown + 1] = {ref_of(r), r.id, r.queue} end
    end
  end
end
local known, noted = A[5], tonumber(STORE[8] or '')
if known and noted and known >= noted then
  return answer(changed_views(known), ready, shown, WRITES, CALL('HLEN', P .. 'sessions'))
end
if not known ~= not noted then have_noted(known) end
return answer(views(), ready, shown, known and WRITES or 0, false)
