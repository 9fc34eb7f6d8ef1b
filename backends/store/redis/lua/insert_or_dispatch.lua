-- Insert new jobs, and dispatch the last one if a waiting leader has left a rule. Return its target and the payload to
-- publish after the write.
local function insert_or_dispatch(groups, may_dispatch)
  local group, payload = groups[#groups], nil
  local q = may_dispatch and STORE[Store.leader_waiting] == '1' and queue_of(group[Group.queue])
  local to = q and q.rule and q.idle and not q.paused and dispatch_target(group[Group.queue], q.rule)
  insert(groups, to and function(range, data)
    SET.hand = to.field
    -- As `result_ttl_of`.
    local ttl = (group[Group.unique_keys] or group[Group.in_workflow]) and -1 or options_of(read_batch(data)).ttl
    payload = dispatch(put, to, group[Group.queue], range, data, group[Group.bodies][1], ttl)
    TOPICS.flows = nil  -- the leader has nothing to do for a workflow until its only job ends
    -- As `mark_changed` in `pools`.
    if STORE[Store.tracked_since] then put('ZADD', P .. 'changed', WRITES + 1, to.session) end
  end)
  return to, payload
end
