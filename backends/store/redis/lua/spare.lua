-- needs: rows
-- A: {bytes to free, jobs to look at, at most}. Takes their arguments from completed and cancelled jobs, which nobody runs
-- again, the oldest first; state, result and history stay. How many bytes that freed, and whether there may be more.
local size, from = CALL('LLEN', P .. 'finished'), tonumber(CALL('HGET', KEYS[1], 'spared') or '') or 0
if from > size then from = 0 end  -- a migrated store may have been pruned without this count
local refs = CALL('LRANGE', P .. 'finished', from, from + A[2] - 1)
local freed, seen, bare = 0, 0, {}
for _, ref in ipairs(refs) do
  if freed >= A[1] then break end
  seen = seen + 1
  local job = CALL('HGET', P .. 'jobs', ref) or ''
  local low, high = string.byte(job, 1, 2)
  local options = high and 2 + low + 256 * high or #job
  if #job > options then
    bare[#bare + 1], bare[#bare + 2] = ref, string.sub(job, 1, options)
    freed = freed + #job - options
  end
end
SET.spared = from + seen
wrote()
bulk('HSET', P .. 'jobs', bare)
return answer(freed, from + seen < size)
