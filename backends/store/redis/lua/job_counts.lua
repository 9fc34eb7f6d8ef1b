-- needs: wait_lists, values, queue_counts
-- Arg = {queues (or false for all), until_ms, limit}. Returns the queues' counts, then the waiting wrappers and the
-- failed ones, each as {queue, wrappers}; see core/storage/wrappers.py. Loading whole jobs would block the server.
local LIMIT = A[Arg.limit]

-- Return the ids of children among these ranges, without the ids of their steps' jobs.
local function children_among(ranges)
  local ids, find = {}, string.find
  for _, range in ipairs(ranges) do
    if find(range, CHILD_PREFIX, ID_START, true) == ID_START and not find(range, '~', ID_START, true) then
      ids[#ids + 1] = cut(range, ID_START)
    end
  end
  return ids
end

local waiting, left = {}, LIMIT
for _, wait_list in ipairs(wait_lists_of(LIST_FLOW, LIMIT)) do
  if left <= 0 then break end
  local ranges = CALL('ZRANGE', P .. 'waits:' .. wait_list, 0, left - 1)
  waiting[#waiting + 1], left = {cut(wait_list, #LIST_FLOW + 1), #children_among(ranges)}, left - #ranges
end

local newest = CALL('ZREVRANGEBYSCORE', P .. 'over:failed', exactly(A[Arg.until_ms]), '-inf', 'LIMIT', 0, LIMIT)
local by_queue, failed = {}, {}
for _, data in ipairs(fields(P .. 'packs', children_among(newest))) do
  local batch = data and peek_batch(data)
  if batch and batch[Batch.name] == FLOW_NAME then
    local queue = tostring(batch[Batch.queue])
    by_queue[queue] = (by_queue[queue] or 0) + 1
  end
end
for queue, wrappers in pairs(by_queue) do failed[#failed + 1] = {queue, wrappers} end
return reply(counts_of(A[Arg.queues]), waiting, failed)
