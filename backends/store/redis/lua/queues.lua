-- Queue settings, and notification of the waiting leader.
local RINGS, MADE_READY, QUEUES = {}, {}, {}

-- Return a queue's settings.
local function queue_of(name)
  local q = QUEUES[name]
  if not q then
    local v = CALL('HMGET', P .. 'q:' .. name, 'paused', 'idle', 'aging', 'depth', 'assigned', 'running', 'order')
    q = {paused = v[1] == '1', idle = v[2] ~= '0', aging = tonumber(v[3] or '') or ASKED[4],
      depth = tonumber(v[4] or ''), order = v[7], held = (tonumber(v[5]) or 0) + (tonumber(v[6]) or 0)}
    QUEUES[name] = q
  end
  return q
end

local function any_waits()
  for _, name in ipairs(CALL('SMEMBERS', P .. 'queues')) do
    local open = CALL('HGET', P .. 'q:' .. name, 'paused') ~= '1'
    if open and jobs_in(name, READY) > 0 then return true end
  end
  return false
end

-- Notify the waiting leader of a ready job in a queue that it saw empty or, with `room`, of any ready job.
local function wake_leader(room)
  if STORE[5] ~= '1' then return false end
  local fresh = false
  for name in pairs(MADE_READY) do
    local q = queue_of(name)
    if q.idle and not q.paused then
      fresh = true
      CALL('HSET', P .. 'q:' .. name, 'idle', '0')
    end
  end
  if not fresh and not (room and any_waits()) then return false end
  CALL('HSET', KEYS[1], 'waiting', '0')
  ring('leader')
  return true
end

-- Do that, and send the pending notifications. In this order, a workflow's first jobs don't wait for its plan.
local function wake(room)
  local rang = wake_leader(room)
  for topic in pairs(RINGS) do ring(topic) end
  return rang
end
