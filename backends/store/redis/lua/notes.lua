-- needs: note_row
-- A: {{epoch, owner} or false, queries, change feed limit, the kind whose wait lists are counted or ''}. A query is
-- {kind, ids} or {kind, wait list, limit, first position, last position or false for now}.
-- Returns the time, the entries, the change feed and the lengths.
if A[1] and not leads(A[1][1], A[1][2]) then return stale() end
local all, news, lengths = {}, {}, {}
for i, ask in ipairs(A[2]) do
  local key, ids, out = P .. 'notes:' .. ask[1], ask[2], {}
  if ask[3] then
    ids = CALL('ZRANGEBYSCORE', key .. ':in:' .. ask[2], exactly(ask[4]), exactly(ask[5] or NOW), 'LIMIT', 0, ask[3])
  end
  for j, packed in ipairs(fields(key, ids)) do
    local row = note_row(packed)
    if row then out[#out + 1] = {ids[j], row[1], row[2], row[3], row[4]} end
  end
  all[i] = out
end
for i, one in ipairs(A[3] > 0 and CALL('ZRANGE', P .. 'told', 0, A[3] - 1) or {}) do
  local told = cmsgpack.unpack(one)
  if told[4] ~= '' and told[3] ~= RUNNING and byte(told[2], 1) ~= 126 then  -- as `as_read` in core/kv/rules.py
    told[4] = cut(tostring(told[4] or ''), 1, 1)
  end
  news[i] = told
end
for i, line in ipairs(A[4] ~= '' and CALL('ZRANGE', P .. 'notes:' .. A[4] .. ':lines', 0, -1) or {}) do
  lengths[i] = {line, CALL('ZCARD', P .. 'notes:' .. A[4] .. ':in:' .. line)}
end
return answer(NOW, all, news, lengths)
