-- What a migration writes into the store's row: `schema`, at which versions stop; `id`, which each script of a running
-- program compares; `ledger`, how far it is. Each act does nothing where another migration has done it.
-- KEYS[1]: "{tag}:store". ARGV[1]: {act, schema while under way, today's schema, the act's own arguments}.
if redis.replicate_commands then redis.replicate_commands() end
local CALL, P = redis.call, string.sub(KEYS[1], 1, -6)
local act, UNDER_WAY, TODAY, first, second = unpack(cmsgpack.unpack(ARGV[1]))
local row = CALL('HMGET', KEYS[1], 'id', 'schema', 'ledger')
local has_cluster = CALL('TYPE', P .. 'cluster').ok == 'hash'
-- A server that was cluster alone has no store's row.
local schema = row[1] and (tonumber(row[2]) or 1) or has_cluster and 1 or 0

local function set(...)
  CALL('HSET', KEYS[1], ...)
  CALL('HINCRBY', KEYS[1], 'writes', 1)
end

if act == 'begin' and schema > 0 and schema < TODAY then
  set('schema', UNDER_WAY, 'id', first, 'ledger', second)
  -- The old cluster reads no schema: it stops at a key of another type. See open.lua.
  if has_cluster then CALL('RENAME', P .. 'cluster', P .. 'cluster:old') end
  CALL('SET', P .. 'cluster', 'in notes')
elseif act == 'advance' and schema == UNDER_WAY and row[3] == first then
  set('ledger', second)
elseif act == 'finish' and schema == UNDER_WAY then
  set('schema', TODAY, 'id', first)
elseif act == 'forget' and schema ~= UNDER_WAY then
  CALL('HDEL', KEYS[1], 'ledger')
end
return cmsgpack.pack({0, schema, row[1], row[3]})
