-- needs: reading
-- A: {{line, how many}, the prefix of the lines that are counted or ''}. For each line its first jobs, {id, queue, place,
-- due, gate or false}; {line, length}.
local PASSED_MAX = 1000  -- runs that can't be read: they must not hide those behind them

local function first_of(line, n)
  local out, from = {}, 0
  while #out < n and from < n + PASSED_MAX do
    local asked, runs = n - #out, {}
    local some = CALL('ZRANGE', P .. 'waits:' .. line, from, from + asked - 1, 'WITHSCORES')
    for i = 1, #some / 2 do runs[i] = some[2 * i - 1] end
    for i, r in ipairs(jobs_of(runs)) do
      for j = 0, r and r.line == line and math.min(r.jobs, n - #out) - 1 or -1 do
        local id = id_in(part_name(r.run, r.first + j, r.first + j + 1))
        out[#out + 1] = {id, r.queue, tonumber(some[2 * i]), r.due, r.pack[11]}
      end
    end
    if #runs < asked then break end
    from = from + asked
  end
  return out
end

local fronts, lengths = {}, {}
for i, one in ipairs(A[1]) do fronts[i] = first_of(one[1], one[2]) end
for i, line in ipairs(A[2] ~= '' and lines_of(A[2]) or {}) do lengths[i] = {line, size_of(P .. 'waits:' .. line)} end
return answer(fronts, lengths)
