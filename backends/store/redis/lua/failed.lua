-- Return the ranges that failed up to `last_ms`, oldest first, from index `place`.
local function failed_until(last_ms, place, count)
  return CALL('ZRANGEBYSCORE', P .. 'over:failed', '-inf', exactly(last_ms), 'LIMIT', place, count)
end
