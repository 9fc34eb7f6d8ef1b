-- The first jobs of a wait list. Waiter = {id, queue, position, due, key_spec (or false)}.
local PASSED_MAX = 1000  -- the most unreadable ranges skipped to reach those behind them

local function read_list(wait_list, from, n)
  return CALL('ZRANGE', P .. 'waits:' .. wait_list, from, from + n - 1, 'WITHSCORES')
end

local function first_of(wait_list, n, first, skipped)
  local out, from = {}, 0
  while #out < n and from < n + PASSED_MAX do
    local asked, ranges = n - #out, {}
    local some = from == 0 and first or read_list(wait_list, (skipped or 0) + from, asked)
    for i = 1, #some / 2 do ranges[i] = some[2 * i - 1] end
    for i, r in ipairs(jobs_of(ranges)) do
      for j = 0, r and r.wait_list == wait_list and math.min(r.jobs, n - #out) - 1 or -1 do
        local id = j == 0 and r.id or id_in(part_name(r.range, r.first + j, r.first + j + 1))
        out[#out + 1] = {id, r.queue, tonumber(some[2 * i]), r.due, r.batch[Batch.key_spec]}
      end
    end
    if #ranges < asked then break end
    from = from + asked
  end
  return out
end
