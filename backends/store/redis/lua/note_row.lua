-- Notes of a kind: the hash `notes:KIND` has {version, line, place, data} by id; the sorted set `notes:KIND:in:LINE` a
-- line's ids by place; `notes:KIND:lines` the names of the lines that are not empty, all with the score 0.

-- What another program wrote is a note without data, which can be replaced or dropped; its feature says so.
local function note_row(packed)
  if not packed then return nil end
  local fine, row = pcall(cmsgpack.unpack, packed)
  local sane = fine and type(row) == 'table' and type(row[1]) == 'number' and type(row[2]) == 'string'
    and type(row[3]) == 'number' and type(row[4]) == 'string'
  return sane and row or {-1, '', 0, ''}
end
