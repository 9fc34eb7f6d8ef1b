-- What an operator sees of a job; `job_record` in records.py names the parts.
local function record_of(r)
  local function extra(there, key, field)
    return there and CALL('HGET', P .. key, field) or ''
  end
  local progress = has(r.flags, HAS_NOTES) and note_row(CALL('HGET', P .. 'notes:' .. PROGRESS, r.id))
  return {r.id, r.data, extra(type(r.pack[14]) == 'number', 'bodies', cut(r.run, 1, 14)),
    {r.state, r.attempts, r.losses, r.doubts, r.due, r.expires, r.finished, r.kept, r.epoch, r.hand, r.place_in_hand,
      r.assigned, r.taken, r.started, r.line and tonumber(CALL('ZSCORE', P .. 'waits:' .. r.line, r.run) or '') or 0},
    r.line or '', r.node, extra(has(r.flags, HAS_ERROR), 'lives:error', r.key),
    extra(has(r.end_flags, HAS_RESULT) and NOW < r.kept, 'ends:results', r.key),
    extra(has(r.flags, HAS_HISTORY), 'lives:history', r.key), progress and {progress[4], progress[3]} or false}
end

-- Adds a job's record to a list; of an id whose pack can't be read, the id alone.
local function add_record(out, r, id)
  if r then
    if r.state ~= FORGOTTEN then out[#out + 1] = record_of(r) end
    return
  end
  local data = CALL('HGET', P .. 'packs', id)
  if data and not read_pack(data) then out[#out + 1] = {id} end
end
