-- needs: placing, queues, insert, kv_row, kv_changes
-- A key-value write that may push jobs but moves none. Arg = {fence (or false), changes, queue_max,
-- in_round, may_dispatch (directly)}. Returns whether each change was applied, the version and the time.
if A[Arg.fence] and not leads(A[Arg.fence][Fence.epoch], A[Arg.fence][Fence.owner]) then return stale() end
local done, held, any = check_changes({})
if not any then return reply(done, VERSION, NOW, 0) end
local groups, fresh, jobs, to, payload = {}, false, 0, nil, nil
for _, rare in ipairs(held) do
  for _, group in ipairs(rare[Rare.groups]) do groups[#groups + 1], jobs = group, jobs + #group[Group.ids] end
  for _, item in ipairs(rare[Rare.feed]) do put_feed(item[NewFeed.id], item[NewFeed.state], item[NewFeed.data]) end
  fresh = fresh or rare[Rare.all_new]
end
-- Return a refusal, if any. It is a function, because a script's own locals are limited to 200.
local function push_groups()
  -- with: direct_dispatch, insert_or_dispatch
  local _, n, all_new, earlier = choose(groups)
  if earlier or fresh and n < jobs then return refuse('not fresh') end
  local queue, holds, most, more = full(groups, A[Arg.queue_max], n)
  if queue then return refuse('full', queue, holds, most, more, size_of(P .. 'waits:' .. LIST_STEP .. queue)) end
  NEW_WORK = n > 0
  if n > 0 then to, payload = insert_or_dispatch(groups, A[Arg.may_dispatch] and all_new) end
  for _, rare in ipairs(held) do  -- as `started_parents`; `touch` would drop a request to stop
    local run = rare[Rare.groups][1] and rare[Rare.run]
    local r = run and run[Execution.owns_entries] and job_by_id(run[Execution.id])
    if r and r.started == 0 and not has(r.flags, CANCEL) then
      touch(r)
      r.started = NOW
    end
  end
end
local refusal = #groups > 0 and push_groups()
if refusal then return refusal end
plan_entries(done, held)
if next(PUT) or #TOUCHED > 0 then
  flush(#WRITE > 0 and write)
elseif #WRITE > 0 then
  write()
else
  wrote()
end
write_entries()
if to then CALL('PUBLISH', to.topic, payload) end
wake(false)
return reply(done, VERSION, NOW, 0)
