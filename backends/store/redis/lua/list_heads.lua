-- needs: reading, heads
-- Arg = {queries, after (the name before the lists to count, or ''), till, lengths_max}.
-- Query = {wait_list, limit, from_position (as text, or '')}.
-- Returns each list's first jobs as {id, queue, position, due, key spec or false}, and {wait list, length} pairs.
local heads, lengths, ranges, skipped = {}, {}, {}, {}
for i, query in ipairs(A[Arg.queries]) do
  local from = query[Query.from_position]
  skipped[i] = from ~= '' and CALL('ZCOUNT', P .. 'waits:' .. query[Query.wait_list], '-inf', '(' .. from) or 0
  heads[i] = query[Query.limit] > 0 and read_list(query[Query.wait_list], skipped[i], query[Query.limit]) or {}
  for j = 1, #heads[i], 2 do ranges[#ranges + 1] = heads[i][j] end
end
jobs_of(ranges)  -- all in one read
for i, query in ipairs(A[Arg.queries]) do
  heads[i] = first_of(query[Query.wait_list], query[Query.limit], heads[i], skipped[i])
end
for i, wait_list in ipairs(A[Arg.after] ~= '' and CALL('ZRANGEBYLEX', P .. 'waits', '(' .. A[Arg.after],
  '(' .. A[Arg.till], 'LIMIT', 0, A[Arg.lengths_max]) or {}) do
  lengths[i] = {wait_list, size_of(P .. 'waits:' .. wait_list)}
end
return reply(heads, lengths)
