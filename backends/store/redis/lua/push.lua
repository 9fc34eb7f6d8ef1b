-- needs: reading, queues, keys, insert, direct_dispatch, insert_or_dispatch
-- Arg = {groups, queue_max (jobs that may wait or run), may_dispatch (directly)}.
-- Returns the ids, or true if all are new. Multi-job batches that may contain duplicates are refused, and must be sent
-- as single jobs. A large body is replaced by its index among the arguments from ARGV[3] on.
for _, group in ipairs(ARGV[3] and A[Arg.groups] or {}) do
  for i, body in ipairs(group[Group.bodies]) do
    if type(body) == 'number' then group[Group.bodies][i] = ARGV[2 + body] end
  end
end
local duplicates = possible_duplicates(A[Arg.groups])
if #duplicates > 0 then return refuse('singly', duplicates) end
local ids, n, all_new, earlier = choose(A[Arg.groups])
if earlier then return refuse('earlier workflow', earlier) end
local queue, holds, most, more = full(A[Arg.groups], A[Arg.queue_max], n)
if queue then return refuse('full', queue, holds, most, more, size_of(P .. 'waits:' .. LIST_STEP .. queue)) end
if n == 0 then return reply(ids, 0, false) end

local to, payload = insert_or_dispatch(A[Arg.groups], A[Arg.may_dispatch] and all_new)
NEW_WORK = true
write()
if to then CALL('PUBLISH', to.topic, payload) end
return reply(all_new or ids, n, wake(false))
