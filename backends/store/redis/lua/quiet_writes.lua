-- Renewals and most heartbeats change nothing that the leader's poll caches, and are counted apart. Every other write
-- counts as a change, without having to say so.
local QUIET_WRITES = tonumber(STORE[Store.quiet_writes]) or 0

local function poll_digest()
  return WRITES - QUIET_WRITES
end

local function wrote_quietly()
  SET.quiet = QUIET_WRITES + 1
  wrote()
end

-- After `wrote`: write an entry of a kind that has only the list ''; see kv_row.lua.
local function put_entry(kind, id, position, data)
  local key = P .. 'notes:' .. kind
  if CALL('ZADD', key .. ':in:', exactly(position), id) == 1 then CALL('ZADD', key .. ':lines', 0, '') end
  CALL('HSET', key, id, cmsgpack.pack({WRITES, '', position, data}))
end
