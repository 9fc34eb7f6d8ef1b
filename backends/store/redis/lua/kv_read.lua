-- needs: kv_row
-- Arg = {fence (or false), queries, feed_limit, counted_kind (whose wait lists are counted, or '')}.
-- Query = {kind, target (ids, or a wait list if more fields follow), limit, first, last (or false for now),
-- cursor (only for a scan, whose target is a pattern of ids)}.
-- The kind '' asks for jobs: see `Waiters` in core/kv/values.py.
-- Returns the time, the entries, the change feed, the lengths and the scan's cursor.
if A[Arg.fence] and not leads(A[Arg.fence][Fence.epoch], A[Arg.fence][Fence.owner]) then return stale() end
local all, feed, lengths, cursor = {}, {}, {}, '0'

local function last_joined()
  local wait_list = ''
  for _, one in ipairs(CALL('ZRANGE', P .. 'told', 0, JOINED_MAX - 1)) do
    local item = cmsgpack.unpack(one)
    wait_list = item[Feed.id] == '~' and string.match(tostring(item[Feed.data]), '^%d+ %d+ (.+)$') or wait_list
  end
  return wait_list
end

local function waiters(name, limit)
  if name == '' then return {} end
  -- with: reading, heads
  local out = first_of(name, limit)
  for i, one in ipairs(out) do out[i] = {one[Waiter.id], 0, name, one[Waiter.position], one[Waiter.key_spec] or ''} end
  return out
end

for i, query in ipairs(A[Arg.queries]) do
  local key, ids, out = P .. 'notes:' .. query[Query.kind], query[Query.target], {}
  if query[Query.kind] == '' then
    ids, out = {}, waiters(ids ~= '' and ids or last_joined(), query[Query.limit])
  elseif query[Query.cursor] then
    ids, cursor = {}, query[Query.cursor]
    for _ = 1, 100 do  -- a pattern may match few ids, and other clients wait meanwhile
      local matches
      cursor, matches = unpack(CALL('HSCAN', key, cursor, 'MATCH', query[Query.target], 'COUNT', query[Query.limit]))
      for j = 1, #matches, 2 do ids[#ids + 1] = matches[j] end
      if cursor == '0' or #ids >= query[Query.limit] then break end
    end
  elseif query[Query.limit] then
    ids = CALL('ZRANGEBYSCORE', key .. ':in:' .. query[Query.target], exactly(query[Query.first]),
      exactly(query[Query.last] or NOW), 'LIMIT', 0, query[Query.limit])
  end
  for j, packed in ipairs(fields(key, ids)) do
    local row = read_entry(packed)
    if row then
      out[#out + 1] = {ids[j], row[Entry.version], row[Entry.wait_list], row[Entry.position], row[Entry.data]}
    end
  end
  all[i] = out
end
for i, one in ipairs(A[Arg.feed_limit] > 0 and CALL('ZRANGE', P .. 'told', 0, A[Arg.feed_limit] - 1) or {}) do
  local item = cmsgpack.unpack(one)
  -- As `as_read` in core/kv/rules.py.
  if item[Feed.data] ~= '' and item[Feed.state] ~= RUNNING and byte(item[Feed.id], 1) ~= 126 then
    item[Feed.data] = cut(tostring(item[Feed.data] or ''), 1, 1)
  end
  feed[i] = item
end
for i, wait_list in ipairs(A[Arg.counted_kind] ~= ''
  and CALL('ZRANGE', P .. 'notes:' .. A[Arg.counted_kind] .. ':lines', 0, -1) or {}) do
  lengths[i] = {wait_list, CALL('ZCARD', P .. 'notes:' .. A[Arg.counted_kind] .. ':in:' .. wait_list)}
end
return reply(NOW, all, feed, lengths, cursor)
