-- needs: changing
-- Arg = {queue, limit (of ranges), last_batch (or 0 for the newest), pushed_until (or -1), spared (ids)}.
-- Returns the number of purged jobs, the last batch, and whether there may be more.
local QUEUE, LAST = A[Arg.queue],
  A[Arg.last_batch] > 0 and A[Arg.last_batch] or tonumber(STORE[Store.last_batch] or '') or 0
local removed, left = 0, A[Arg.limit]
local spared = {}
for _, id in ipairs(A[Arg.spared]) do spared[id] = true end

-- Return the wait list of a range from one of the queue's sets.
local function wait_list_of(key, range)
  if key == P .. 'later:' .. QUEUE then return LIST_DELAYED end
  if key ~= P .. 'asks:' .. QUEUE then return cut(key, #P + #'waits:' + 1) end
  for _, wait_list in ipairs(wait_lists_of(LIST_ADMISSION)) do
    if CALL('ZSCORE', P .. 'waits:' .. wait_list, range) then return wait_list end
  end
  return LIST_ADMISSION_LATER
end

-- A range with an unreadable batch gets a placeholder. One without any job is only unlisted.
local function repair(key, range)
  local wait_list = wait_list_of(key, range)
  local r = jobs_of({range}, QUEUE, wait_list)[1]
  if r then return r end
  list_waiting(range, wait_list, QUEUE)
  left = left - 1
end

local function purge(ranges, key)
  local old = {}
  for _, range in ipairs(ranges) do
    if batch_in(range) <= LAST then old[#old + 1] = range end
  end
  for i, r in ipairs(jobs_of(old)) do
    if left <= 0 then return end
    r = r or key and repair(key, old[i])
    if r and A[Arg.pushed_until] >= 0 and r.batch[Batch.pushed] > A[Arg.pushed_until] then r = nil end
    if r and (is_compensation(r) or spared[r.id]) then r = nil end
    if r and r.queue == QUEUE and move(r, E_PURGE) then removed, left = removed + r.jobs, left - 1 end
  end
end

-- Skip past jobs pushed since the purge began, which may sort first.
local function purge_set(key)
  local from = 0
  repeat
    local ranges = left > 0 and CALL('ZRANGE', key, from, from + A[Arg.limit] - 1) or {}
    purge(ranges, key)
    from = from + #ranges
  until #ranges == 0
end

for _, state in ipairs({DELAYED, WAITING, READY}) do
  for _, key in ipairs(sets_of(state, QUEUE)) do purge_set(key) end
end
for _, session in ipairs(CALL('HVALS', P .. 'sessions')) do
  if left > 0 then purge(ranges_in(assignments_of(session, ASSIGNED, QUEUE))) end
end
if left < A[Arg.limit] then
  flush()
  wake(true)
end
return reply(removed, LAST, left <= 0)
