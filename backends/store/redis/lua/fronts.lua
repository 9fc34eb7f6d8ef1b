-- needs: reading
-- A: {{wait list, limit}, prefix of the lists to count or ''}.
-- Returns each list's first jobs as {id, queue, position, due, key spec or false}, and {wait list, length} pairs.
local PASSED_MAX = 1000  -- the most unreadable ranges skipped to reach those behind them

local function range(line, from, n)
  return CALL('ZRANGE', P .. 'waits:' .. line, from, from + n - 1, 'WITHSCORES')
end

local function first_of(line, n, first)
  local out, from = {}, 0
  while #out < n and from < n + PASSED_MAX do
    local asked, runs = n - #out, {}
    local some = from == 0 and first or range(line, from, asked)
    for i = 1, #some / 2 do runs[i] = some[2 * i - 1] end
    for i, r in ipairs(jobs_of(runs)) do
      for j = 0, r and r.line == line and math.min(r.jobs, n - #out) - 1 or -1 do
        local id = j == 0 and r.id or id_in(part_name(r.run, r.first + j, r.first + j + 1))
        out[#out + 1] = {id, r.queue, tonumber(some[2 * i]), r.due, r.pack[11]}
      end
    end
    if #runs < asked then break end
    from = from + asked
  end
  return out
end

local fronts, lengths, runs = {}, {}, {}
for i, one in ipairs(A[1]) do
  fronts[i] = one[2] > 0 and range(one[1], 0, one[2]) or {}
  for j = 1, #fronts[i], 2 do runs[#runs + 1] = fronts[i][j] end
end
jobs_of(runs)  -- all in one read
for i, one in ipairs(A[1]) do fronts[i] = first_of(one[1], one[2], fronts[i]) end
for i, line in ipairs(A[2] ~= '' and lines_of(A[2]) or {}) do lengths[i] = {line, size_of(P .. 'waits:' .. line)} end
return answer(fronts, lengths)
