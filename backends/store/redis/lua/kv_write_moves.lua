-- needs: changing, kv_row, kv_changes
-- A key-value write that moves jobs. Arg = {fence (or false), changes, queue_max, in_round (see round.lua)}. The moves
-- come in columns: Moves = {change, id, event, delay (in ms), error, needed, stops, leaves, joins, position, unchanged}.
-- The last has false, or Unchanged = {pushed, token, wait_list}.
-- Returns whether each change was applied, the version, the time, and how many jobs became ready.
if A[Arg.fence] and not leads(A[Arg.fence][Fence.epoch], A[Arg.fence][Fence.owner]) then return stale() end
local OF, IDS, WHAT, DELAYS, ERRORS, NEEDED, STOPS, LEAVES, JOINS, POSITIONS = unpack(A[Arg.changes][Changes.moves])
IDS = IDS or {}
local JOBS, failed, ready = {}, {}, 0
for i, r in ipairs(jobs_by_id(IDS)) do JOBS[IDS[i]] = r end

-- As `happens` in core/kv/rules.py.
local function happens(i, r)
  local event = WHAT[i]
  if not r or r.state == RUNNING or not transition(r.state, r.step, event) then return false end
  local seen = A[Arg.changes][Changes.moves][Moves.unchanged][i]
  if seen and not (r.batch[Batch.pushed] == seen[Unchanged.pushed] and has_token(r, seen[Unchanged.token])
    and (r.wait_list or '') == seen[Unchanged.wait_list]) then return false end
  if event == E_BEGIN then return begins(r.wait_list, LIST_STEP) end
  return r.state ~= WAITING or (event ~= E_ADMIT and event ~= E_REQUEUE) or r.wait_list == LEAVES[i]
end

local function apply_move(i, r)
  if not r or r.touched then return end
  if r.state == RUNNING and STOPS[i] then return stop(r) end
  if not happens(i, r) then return end
  -- As `delay_of`.
  local delay = WHAT[i] == E_ADMIT and POSITIONS[i] ~= 0 and math.min(0, POSITIONS[i] - NOW) or DELAYS[i]
  if WHAT[i] == E_BEGIN and POSITIONS[i] ~= 0 then delay = math.max(0, POSITIONS[i] - NOW) end
  if WHAT[i] == E_RESCHEDULE and POSITIONS[i] ~= 0 then delay = POSITIONS[i] - NOW end
  if move(r, WHAT[i], delay, ERRORS[i], '', JOINS[i], POSITIONS[i]) == READY then ready = ready + 1 end
end

for i, id in ipairs(IDS) do
  if NEEDED[i] and not happens(i, JOBS[id]) then failed[OF[i]] = true end
end
local done, held, any = check_changes(failed)
if not any then return reply(done, VERSION, NOW, 0) end
for _, rare in ipairs(held) do
  for _, item in ipairs(rare[Rare.feed]) do FEED[#FEED + 1] = item end
end
for i, id in ipairs(IDS) do
  if done[OF[i]] then apply_move(i, JOBS[id]) end
end
plan_entries(done, held)
flush()
write_entries()
if A[Arg.in_round] then MADE_READY = {} end
wake(false)
return reply(done, VERSION, NOW, ready)
