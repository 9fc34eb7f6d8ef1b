-- needs: changing
-- A: {queue, how many runs at most, last pack or 0: the newest now}. How many jobs went, the last pack, whether there
-- may be more.
local QUEUE, LAST = A[1], A[3] > 0 and A[3] or tonumber(STORE[7] or '') or 0
local went, left = 0, A[2]

-- The line in which a run of one of the queue's sets stands.
local function line_of(key, run)
  if key == P .. 'later:' .. QUEUE then return LINE_LATER end
  if key ~= P .. 'asks:' .. QUEUE then return cut(key, #P + #'waits:' + 1) end
  for _, line in ipairs(lines_of(LINE_FOR_GATE)) do
    if CALL('ZSCORE', P .. 'waits:' .. line, run) then return line end
  end
  return LINE_GATE_LATER
end

-- A run whose pack can't be read has a stand-in; one that is no job at all only leaves its line.
local function mend(key, run)
  local line = line_of(key, run)
  local r = jobs_of({run}, QUEUE, line)[1]
  if r then return r end
  stand_run(run, line, QUEUE)
  left = left - 1
end

local function purge(runs, key)
  local old = {}
  for _, run in ipairs(runs) do
    if pack_in(run) <= LAST then old[#old + 1] = run end
  end
  for i, r in ipairs(jobs_of(old)) do
    if left <= 0 then return end
    r = r or key and mend(key, old[i])
    if r and r.queue == QUEUE and move(r, E_PURGE) then went, left = went + r.jobs, left - 1 end
  end
end

-- What was pushed since may stand before the others: it is gone past.
local function purge_set(key)
  local from = 0
  repeat
    local runs = left > 0 and CALL('ZRANGE', key, from, from + A[2] - 1) or {}
    purge(runs, key)
    from = from + #runs
  until #runs == 0
end

for _, state in ipairs({DELAYED, WAITING, READY}) do
  for _, key in ipairs(sets_of(state, QUEUE)) do purge_set(key) end
end
for _, session in ipairs(CALL('HVALS', P .. 'sessions')) do
  if left > 0 then purge(runs_in(hands_of(session, ASSIGNED, QUEUE))) end
end
if left < A[2] then
  flush()
  wake(true)
end
return answer(went, LAST, left <= 0)
