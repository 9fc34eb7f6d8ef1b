-- Hot path of admission and workflows, as kv_jobs.py in SQL: a batch of one that has never left its first wait list
-- becomes ready without being loaded.
local new_waiters, release
do
  local LIVES, MOVED = {}, {}  -- encoded rows, by due time and by queue
  local LIVES_KEY, MOVED_KEY = P .. 'lives', P .. 'moved'

  -- Return the event of each job that the moves only make ready at once, and these jobs' ids.
  local function releases(moved, what, delays, rarer)
    local events, ids = {}, {}
    for _, rare in ipairs(rarer) do
      if rare[5] or rare[8] ~= '' then return events, ids end
    end
    for i, id in ipairs(moved) do
      local event = what[i]
      if events[id] == nil and delays[i] == 0 and (event == E_LET_IN or event == E_BEGIN) then
        events[id], ids[#ids + 1] = event, id
      else
        events[id] = false
      end
    end
    return events, ids
  end

  -- Return such jobs by id, with the fields that `happens` and `release` need.
  function new_waiters(...)
    local events, ids = releases(...)
    local found, keys, jobs = {}, {}, {}
    for i, data in ipairs(fields(P .. 'packs', ids)) do
      local id, pack = ids[i], data and glance(data)
      if pack and events[id] and pack[3] == 1 and pack[9] == 0 and type(pack[1]) == 'number' and type(pack[4]) == 'string'
        and type(pack[6]) == 'number' and type(pack[13]) == 'string' and begins(pack[13], LINE_WAITING)
        and (events[id] == E_LET_IN or not pack[11]) then
        local run, n = run_of(pack[1], id), #found + 1
        keys[n] = cut(run, 1, 18)
        found[n] = {is_new = true, id = id, run = run, key = keys[n], pack = pack, state = WAITING, line = pack[13]}
      end
    end
    local ends, moved, lives = fields(P .. 'ends', keys), fields(P .. 'moved', keys), lives_of(keys)
    for i, r in ipairs(found) do
      if not (ends[i] or moved[i] or lives[i]) then jobs[r.id] = r end
    end
    return jobs
  end

  -- Make it ready, as `move` and `flush` would. Return 1.
  function release(r, due)
    local queue = r.pack[4]
    stand_run(r.run, r.line, queue, nil, 1)
    stand_run(r.run, queue, queue, due - r.pack[6] * queue_of(queue).aging, 1)
    MADE_READY[queue], MOVED[queue] = true, MOVED[queue] or cmsgpack.pack({queue})
    LIVES[due] = LIVES[due] or cmsgpack.pack({0, 0, 0, 0, 0, due, 0, 0, 0, 0, '', 0, 0, 0})
    add(PUT, MOVED_KEY, r.key, MOVED[queue])
    add(PUT, LIVES_KEY, r.key, LIVES[due])
    return 1
  end
end
