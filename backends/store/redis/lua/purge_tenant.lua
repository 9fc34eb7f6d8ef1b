-- needs: changing
-- Arg = {queue, scan_limit (approximate), last_batch (or 0), pushed_until (or -1), tenant, state_index, set, cursor}.
-- Returns the number of purged jobs, the last batch, whether there may be more, and the next mark. A mark is an index
-- into STATES, a set and a ZSCAN cursor. ZSCAN finds every member that stays in the set, despite other changes.
local QUEUE, TENANT, LAST = A[Arg.queue], A[Arg.tenant],
  A[Arg.last_batch] > 0 and A[Arg.last_batch] or tonumber(STORE[Store.last_batch] or '') or 0
local STATES = {WAITING, DELAYED, READY}  -- in lifecycle order, so that jobs that advance meanwhile are found
local at, set, cursor = A[Arg.state_index], A[Arg.set], A[Arg.cursor]
local removed, known = 0, {}

-- Many jobs share one Spec = {queue, keys, tenant (or nil), priority}. Tenant = {name, weight}.
local function has_tenant(key_spec)
  if known[key_spec] == nil then
    local ok, spec = pcall(cmsgpack.unpack, key_spec)
    known[key_spec] = ok and type(spec) == 'table' and type(spec[Spec.tenant]) == 'table'
      and spec[Spec.tenant][Tenant.name] == TENANT
  end
  return known[key_spec]
end

local function purge(ranges)
  local old, seen = {}, {}
  for _, range in ipairs(ranges) do
    if not seen[range] and not of_many(range) and batch_in(range) <= LAST then old[#old + 1] = range end
    seen[range] = true
  end
  for _, r in ipairs(jobs_of(old)) do
    if r and A[Arg.pushed_until] >= 0 and r.batch[Batch.pushed] > A[Arg.pushed_until] then r = nil end
    if r and is_compensation(r) then r = nil end
    if r and r.queue == QUEUE and r.batch[Batch.key_spec] and has_tenant(r.batch[Batch.key_spec])
      and move(r, E_PURGE) then
      removed = removed + r.jobs
    end
  end
end

-- The first set of the state that comes after this one.
local function set_after(name)
  local first
  for _, key in ipairs(sets_of(STATES[at], QUEUE)) do
    if key > name and (not first or key < first) then first = key end
  end
  return first
end

while cursor == '0' and STATES[at] do
  set = set_after(set)
  if not set then
    at, set = at + 1, ''
  elseif CALL('EXISTS', set) == 1 then
    break
  end
end

local ranges = {}
if STATES[at] then
  local found = CALL('ZSCAN', set, cursor, 'COUNT', A[Arg.scan_limit])
  cursor = found[Scan.cursor]
  for i = 1, #found[Scan.items] / 2 do ranges[i] = found[Scan.items][2 * i - 1] end
else
  for _, session in ipairs(CALL('HVALS', P .. 'sessions')) do
    for _, range in ipairs(ranges_in(assignments_of(session, ASSIGNED, QUEUE))) do ranges[#ranges + 1] = range end
  end
end
purge(ranges)
if removed > 0 then
  flush()
  wake(true)
end
return reply(removed, LAST, STATES[at] ~= nil, at, set, cursor)
