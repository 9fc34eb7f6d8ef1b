-- needs: changing
-- A: {queue, how many at most, last pack or 0: the newest now}. How many went (fewer: no more are there), the last pack.
local QUEUE, LAST = A[1], A[3] > 0 and A[3] or tonumber(STORE[7] or '') or 0
local went, left = 0, A[2]

local function purge(runs)
  local old = {}
  for _, run in ipairs(runs) do
    if pack_in(run) <= LAST then old[#old + 1] = run end
  end
  for _, r in ipairs(jobs_of(old)) do
    if r and r.queue == QUEUE and left > 0 and move(r, E_PURGE) then went, left = went + 1, left - 1 end
  end
end

-- What was pushed since may stand before the others: it is gone past.
local function purge_set(key)
  local from = 0
  repeat
    local runs = left > 0 and CALL('ZRANGE', key, from, from + A[2] - 1) or {}
    purge(runs)
    from = from + #runs
  until #runs == 0
end

for _, state in ipairs({DELAYED, WAITING, READY}) do
  for _, key in ipairs(sets_of(state, QUEUE)) do purge_set(key) end
end
for _, session in ipairs(CALL('HVALS', P .. 'sessions')) do
  if left > 0 then purge(runs_in(hands_of(session, ASSIGNED, QUEUE))) end
end
if went > 0 then
  flush()
  wake(true)
end
return answer(went, LAST)
