-- needs: changing, note_row, noting, new_waiters
-- A key-value write that moves jobs. A: see noting.lua. A move is {id, event, delay in ms, error, needed, stops, old
-- wait list, new wait list, position}.
-- Returns whether each change was applied, the version, the time, and how many jobs became ready.
if A[1] and not leads(A[1][1], A[1][2]) then return stale() end
local ids, JOBS, ready = {}, new_waiters(A[2]), 0
for _, change in ipairs(A[2]) do
  for _, one in ipairs(change[4]) do
    if not JOBS[one[1]] then ids[#ids + 1] = one[1] end
  end
end
for i, r in ipairs(jobs_by_id(ids)) do JOBS[ids[i]] = r end

-- As `happens` in core/kv/rules.py.
local function happens(one)
  local r, event = JOBS[one[1]], one[2]
  if not r or r.state == RUNNING or not what_then(r.state, r.step, event) then return false end
  if event == E_BEGIN then return begins(r.line, LINE_STEP) end
  return r.state ~= WAITING or (event ~= E_LET_IN and event ~= E_STAND_BACK) or r.line == one[7]
end

local function carry_out(one)
  local r = JOBS[one[1]]
  if not r or r.touched then return end
  if r.state == RUNNING and one[6] then return stop(r) end
  local delay = one[2] == E_LET_IN and one[9] ~= 0 and math.min(0, one[9] - NOW) or one[3]  -- as `delay_of`
  if r.is_new then
    if happens(one) then ready = ready + release(r, NOW + delay) end
  elseif happens(one) and move(r, one[2], delay, one[4], '', one[8], one[9]) == READY then
    ready = ready + 1
  end
end

local done, held = held_changes(happens)
if #held == 0 then return answer(done, VERSION, NOW, 0) end
for _, change in ipairs(held) do
  for _, told in ipairs(change[5]) do NEWS[#NEWS + 1] = told end
end
for _, change in ipairs(held) do
  for _, one in ipairs(change[4]) do carry_out(one) end
end
plan_notes(held)
flush()
write_notes()
wake(false)
return answer(done, VERSION, NOW, ready)
