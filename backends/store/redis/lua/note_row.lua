-- Key-value entries. The hash `notes:KIND` has {version, wait list, position, data} by id. The sorted set
-- `notes:KIND:in:LINE` has a list's ids by position, and `notes:KIND:lines` the non-empty lists, all with score 0.

-- A malformed value reads as an entry without data, which can be replaced or dropped. Its feature reports it.
-- Equal entries, like the plans of workflows that advance together, share one list.
local note_row
do
  local last_packed, last_row
  function note_row(packed)
    if not packed then return nil end
    if packed ~= last_packed then
      local fine, row = pcall(cmsgpack.unpack, packed)
      local sane = fine and type(row) == 'table' and type(row[1]) == 'number' and type(row[2]) == 'string'
        and type(row[3]) == 'number' and type(row[4]) == 'string'
      last_packed, last_row = packed, sane and row or {-1, '', 0, ''}
    end
    return last_row
  end
end
