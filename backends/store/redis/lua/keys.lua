-- Holders of unique keys. KEEPS is generated from core/lifecycle.py at load time, with one byte per case.
local function keeps_key(r)
  local cancelled, late = has(r.flags, CANCEL) and 2 or 0, r.expires > 0 and r.expires <= NOW and 1 or 0
  return string.byte(KEEPS, (r.state * 2 + r.step) * 4 + cancelled + late + 1) == 1
end

-- Decode a value of the `keys` hash: expiry or 0, batch number, job id.
local function read_key(value)
  local fine, key = pcall(cmsgpack.unpack, value or '')
  if fine and type(key) == 'table' and type(key[1]) == 'number' and type(key[2]) == 'number'
    and type(key[3]) == 'string' then return key[1], key[2], key[3] end
end

-- Return the id of the job that blocks others from a key. A pruned job still holds it for its period.
local function holder_of(value)
  if not value then return nil end
  local until_ms, pack, id = read_key(value)
  if not id or (until_ms ~= 0 and until_ms <= NOW) then return nil end
  local r = jobs_of({run_of(pack, id)})[1]
  return (not r or keeps_key(r)) and id or nil
end
