-- A job, put together of its pack, its life, and its line, hand or end. An act has one table for each job, which shows
-- what the act has made of it so far.
local function is_live(state)
  return state <= RUNNING or state == WAITING
end

local function is_held(state)
  return state == ASSIGNED or state == RUNNING
end

local function in_line(state)
  return state <= READY or state == WAITING
end

local function can_expire(r)
  return r.expires > 0 and r.step == 0
end

local function expired(r)
  return can_expire(r) and r.expires <= NOW
end

-- Whether the leader hears what becomes of it for its workflow's sake.
local function of_flow(id, pack)
  return pack[5] == FLOW_NAME or string.find(id, '~', 1, true) ~= nil
end

local node_of, read_runs, job_from, jobs_of, jobs_by_id, stand_in
do
  local LOADED, NODES = {}, {}

  function node_of(session)
    if NODES[session] == nil then NODES[session] = CALL('HGET', P .. 's:' .. session, 'node') or '' end
    return NODES[session]
  end

  -- In place of a pack that can't be read. Its options can't be read either, so it never runs.
  function stand_in(run, queue, line)
    return {pack_in(run), 0, 1, queue, '', 0, NOW, NOW, 0, '', false, '', line or '', ''}
  end

  local function last_run(r, list, at)
    r.epoch, r.hand, r.place_in_hand, r.done, r.node, r.assigned, r.taken, r.started = unpack(list, at, at + 7)
  end

  -- Its state, and what belongs to it. False where that can't be read; else its hand, or true.
  local function locate(r, over, moved)
    if over then
      over = read_end(over)
      if not over then return false end
      r.state, r.finished, r.end_flags, r.kept = over[2], over[3], over[4], over[5]
      last_run(r, over, 6)
      return true
    end
    if not moved then return true end
    local where, number = read_moved(moved)
    if type(where) ~= 'number' then
      r.line = where
      return where ~= nil
    end
    for _, state in ipairs({RUNNING, ASSIGNED}) do
      local hand = read_hand(CALL('HGET', hands_key(where, state), exactly(number)))
      if hand and hand[9] == r.run then
        r.state, r.session, r.pool = state, where, hand[3]
        last_run(r, {hand[1], number, 0, 0, node_of(where), hand[4], hand[5], hand[6]}, 1)
        return hand
      end
    end
    return false
  end

  local function build(run, data, pack, over, moved, life_data, queue, line)
    local r = {run = run, id = cut(run, 23), key = cut(run, 1, 18), data = data, moved = moved, life = life_data,
      attempts = 0, losses = 0, doubts = 0, step = 0, flags = 0, finished = 0, end_flags = 0, kept = 0, epoch = 0,
      hand = 0, place_in_hand = 0, done = 0, node = '', assigned = 0, taken = 0, started = 0}
    local life = read_life(life_data)
    if life then
      r.attempts, r.losses, r.doubts, r.step, r.flags = unpack(life, 1, 5)
      last_run(r, life, 7)
    end
    local found = locate(r, over, moved)
    if not found then return false end
    if not pack then
      queue = found ~= true and found[2] or queue
      if not queue then return false end
      pack = stand_in(run, queue, line)
      r.data, r.repack = cmsgpack.pack(pack), true
    end
    r.pack, r.queue, r.unique, r.options = pack, pack[4], pack[10], options_of(pack)
    r.due, r.expires = life and life[6] or pack[7], has(r.flags, NO_EXPIRY) and 0 or pack[9]
    r.spoiled = life_data and not life
    if not r.state then
      r.line = r.line or pack[13] ~= '' and pack[13] or r.queue
      r.state = state_in(r.line)
    end
    if not life and r.state == COMPLETED and r.epoch > 0 then r.attempts = 1 end
    return r
  end

  -- The job of a run, of what was read for it; false where there is none. With `queue`, and in a hand, one whose pack
  -- can't be read has a stand-in, which stood first in `line`.
  function job_from(run, data, pack, over, moved, life, queue, line)
    local id = cut(run, 23)
    if not LOADED[id] and data and cut(run, 15, 22) == WHOLE and (not pack or pack[1] == pack_in(run)) then
      LOADED[id] = build(run, data, pack, over, moved, life, queue, line)
    end
    return LOADED[id] and LOADED[id].run == run and LOADED[id] or false
  end

  -- What is stored of these runs, as bytes: packs, unless they were read, ends, moves, lives.
  function read_runs(runs, packs)
    local ids, numbers, keys = {}, {}, {}
    for i, run in ipairs(runs) do ids[i], numbers[i], keys[i] = cut(run, 23), cut(run, 1, 14), cut(run, 1, 18) end
    return packs or fields(P .. 'packs', ids), fields(P .. 'ends', keys), fields(P .. 'moved', numbers),
      fields(P .. 'lives', keys)
  end

  -- For each run its job, also one that is forgotten, or false.
  function jobs_of(runs, queue, line)
    local jobs, packs, ends, moved, lives = {}, read_runs(runs)
    for i, run in ipairs(runs) do
      jobs[i] = job_from(run, packs[i], read_pack(packs[i]), ends[i], moved[i], lives[i], queue, line)
    end
    return jobs
  end

  -- For each id its job, or false, also where it is forgotten.
  function jobs_by_id(ids)
    local jobs, unread, runs, found, packs = {}, {}, {}, {}, {}
    for _, id in ipairs(ids) do
      if not LOADED[id] then unread[#unread + 1] = id end
    end
    for i, data in ipairs(fields(P .. 'packs', unread)) do
      local pack, n = read_pack(data), #runs + 1
      if pack then runs[n], found[n], packs[n] = run_of(pack[1], unread[i]), data, pack end
    end
    local _, ends, moved, lives = read_runs(runs, found)
    for i, run in ipairs(runs) do job_from(run, found[i], packs[i], ends[i], moved[i], lives[i]) end
    for i, id in ipairs(ids) do jobs[i] = LOADED[id] and LOADED[id].state ~= FORGOTTEN and LOADED[id] or false end
    return jobs
  end
end

local function job_by_id(id)
  return jobs_by_id({id})[1]
end

-- Whether its last token is this one: {epoch, hand, place}.
local function has_token(r, token)
  return r.epoch == token[1] and r.hand == token[2] and r.place_in_hand == token[3]
end

-- What `lives` has to hold of it; nil where it does not differ from its pack. One that can't be read stays until the
-- job has ended, so that who takes the job fails it.
local function life_of(r)
  if r.state == FORGOTTEN then return nil end
  if r.spoiled and is_live(r.state) then return r.life end
  local ran = in_line(r.state) and r.epoch > 0
  if not ran and r.attempts == (r.state == COMPLETED and r.epoch > 0 and 1 or 0) and r.losses == 0 and r.doubts == 0
    and r.step == 0 and r.flags == 0 and r.due == r.pack[7] then return nil end
  if not ran then return cmsgpack.pack({r.attempts, r.losses, r.doubts, r.step, r.flags, r.due, 0, 0, 0, 0, '', 0, 0, 0}) end
  return cmsgpack.pack({r.attempts, r.losses, r.doubts, r.step, r.flags, r.due, r.epoch, r.hand, r.place_in_hand, r.done,
    r.node, r.assigned, r.taken, r.started})
end
