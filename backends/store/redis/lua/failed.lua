-- Runs of jobs that failed until then, the oldest first, from a place on.
local function failed_until(last_ms, place, count)
  return CALL('ZRANGEBYSCORE', P .. 'over:failed', '-inf', exactly(last_ms), 'LIMIT', place, count)
end
