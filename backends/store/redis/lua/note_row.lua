-- Key-value entries. The hash `notes:KIND` has {version, wait list, position, data} by id. The sorted set
-- `notes:KIND:in:LINE` has a list's ids by position, and `notes:KIND:lines` the non-empty lists, all with score 0.

-- A malformed value reads as an entry without data, which can be replaced or dropped. Its feature reports it.
local function note_row(packed)
  if not packed then return nil end
  local fine, row = pcall(cmsgpack.unpack, packed)
  local sane = fine and type(row) == 'table' and type(row[1]) == 'number' and type(row[2]) == 'string'
    and type(row[3]) == 'number' and type(row[4]) == 'string'
  return sane and row or {-1, '', 0, ''}
end
