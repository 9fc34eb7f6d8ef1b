-- needs: reading, views
-- A: {epoch, owner, limit of ready jobs counted, limit of isolated jobs shown, the write that the leader knows, 0 or, if
-- it keeps no views, false}. Last, the number that it may go on from, or 0; and of how many sessions only those are shown
-- that changed, or false.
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
