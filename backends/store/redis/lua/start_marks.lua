-- Decide on the start marks of batches of one, each Mark = {range, epoch, assignment}. Return the indexes of the
-- refused ones, and the fields and values to write to `key`, the session's running assignments.
local function start_marks(key, marks)
  local numbers, refused, marked = {}, {}, {}
  for i, mark in ipairs(marks) do numbers[i] = mark[Mark.assignment] end
  for i, data in ipairs(fields(key, numbers)) do
    local assignment, mark = read_assignment(data), marks[i]
    if not (assignment and assignment[Held.range] == mark[Mark.range] and assignment[Held.epoch] == mark[Mark.epoch]) then
      refused[#refused + 1] = i
    elseif assignment[Held.started] == 0 then
      assignment[Held.started] = NOW
      marked[#marked + 1], marked[#marked + 2] = mark[Mark.assignment], cmsgpack.pack(assignment)
    end
  end
  return refused, marked
end
