-- needs: rows, lifecycle, queues, change, flush, keys, note_row, noting
-- An act on notes that moves jobs. A: see noting.lua; a move is {id, event, delay in ms, error, needed, stops}. For each
-- change whether it was carried out, the version, the time, how many jobs became ready.
if A[1] and not leads(A[1][1], A[1][2]) then return stale() end
local JOBS, MOVED, ready = {}, {}, 0

local function job_of(id)
  if JOBS[id] == nil then JOBS[id] = row_of_id(id) or false end
  return JOBS[id]
end

local function happens(one)
  local r = job_of(one[1])
  return r and r.state ~= RUNNING and what_then(seen_state(r), r.step, one[2]) ~= nil
end

local function stop(r)
  r.flags = with(r.flags, CANCEL)
  CHANGED[r.ref] = r
  add(SPUT, P .. 's:' .. r.session .. ':c', r.ref)
  RINGS['session-' .. r.session] = true
  RINGS.nodes = true
end

local function carry_out(one)
  local r = job_of(one[1])
  if MOVED[one[1]] or not r then return end
  if r.state == RUNNING and one[6] then return stop(r) end
  if not happens(one) then return end
  MOVED[one[1]] = true
  local holds = r.holds
  if r.state == FAILED and r.unique ~= '' and holder_of(CALL('HGET', P .. 'unique', r.unique)) then
    r.holds = nil  -- its key is another job's by now
  end
  if move(r, one[2], one[3], one[4]) == READY then ready = ready + 1 end
  r.holds = holds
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
