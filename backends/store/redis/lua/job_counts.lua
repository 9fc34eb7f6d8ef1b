-- needs: reading, queue_counts
-- Arg = {queues (or false for all), until_ms, limit}. Returns the queues' counts, then the waiting wrappers and the
-- failed ones, each as {queue, wrappers}; see core/storage/wrappers.py.
local LIMIT = A[Arg.limit]

local function wrappers_among(ranges)
  local chosen, by_queue, out = {}, {}, {}
  for _, range in ipairs(ranges) do
    local id = id_in(range)
    if begins(id, CHILD_PREFIX) and not string.find(id, '~', 1, true) then chosen[#chosen + 1] = range end
  end
  for _, r in ipairs(jobs_of(chosen)) do
    if r and r.batch[Batch.name] == FLOW_NAME then by_queue[r.queue] = (by_queue[r.queue] or 0) + 1 end
  end
  for queue, n in pairs(by_queue) do out[#out + 1] = {queue, n} end
  return out
end

local waiting = {}
for _, wait_list in ipairs(wait_lists_of(LIST_FLOW, LIMIT)) do
  if #waiting >= LIMIT then break end
  for _, range in ipairs(CALL('ZRANGE', P .. 'waits:' .. wait_list, 0, LIMIT - #waiting - 1)) do
    waiting[#waiting + 1] = range
  end
end
local failed = CALL('ZREVRANGEBYSCORE', P .. 'over:failed', exactly(A[Arg.until_ms]), '-inf', 'LIMIT', 0, LIMIT)
return reply(counts_of(A[Arg.queues]), wrappers_among(waiting), wrappers_among(failed))
