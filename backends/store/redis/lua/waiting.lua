-- needs: lines
-- {queue, how many of its jobs wait for other jobs, how many to be let in}.
local out = {}
for _, name in ipairs(#lines_of(LINE_WAITING, 1) > 0 and CALL('SMEMBERS', P .. 'queues') or {}) do
  local all = jobs_in(name, WAITING)
  if all > 0 then
    local asking = CALL('ZCARD', P .. 'asks:' .. name)
    out[#out + 1] = {name, all - asking, asking}
  end
end
return answer(out)
