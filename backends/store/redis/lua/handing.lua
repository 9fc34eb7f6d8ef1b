-- A node receives a flat list, with for each range: name, epoch, assignment, batch, and false or {`lives` row, error,
-- separate bodies}. An unreadable `lives` row is sent empty, which fails the job. A multi-job batch's bodies are a list
-- of {slice or false, piece count, first, till}. A large body is an index into those that follow the reply. `show`
-- returns the bodies' size.
local BESIDE = {''}  -- the reply, then the large bodies
local OUT, LEFT = {}, TAKE_MAX  -- LEFT: the bytes of arguments that this operation may still return

-- If only one job of a slice is wanted, only its body is sent.
local function slices_of(pack, first, till)
  local slices = {}
  each_slice(pack, first, till, function(field, n, from, to)
    local data = slice_at(field)
    slices[#slices + 1] = to - from == 1 and {between(data, n, from, to), 1, 0, 1} or {data, n, from, to}
  end)
  return slices
end

local function show(run, epoch, hand, data, pack, life)
  local n, size, more = #OUT, pack[14], false
  if life or type(size) == 'number' then
    local key, apart, first, till = cut(run, 1, 18), '', span_of(run)
    life = till - first == 1 and life or false
    if pack[3] > 1 then
      apart, size = slices_of(pack, first, till), bytes_of(pack, first, till)
    elseif type(size) == 'number' then
      apart = CALL('HGET', P .. 'bodies', key) or ''
      if #apart >= BESIDE_MIN then apart, BESIDE[#BESIDE + 1] = #BESIDE, apart end
    end
    local read = read_life(life)
    more = {life and (read and life or ''),
      read and has(read[5], HAS_ERROR) and CALL('HGET', P .. 'lives:error', key) or '', apart}
  end
  OUT[n + 1], OUT[n + 2], OUT[n + 3], OUT[n + 4], OUT[n + 5] = run, epoch, hand, data, more
  return type(size) == 'number' and size or #size
end

local function with_bodies(packed)
  BESIDE[1] = packed
  return BESIDE[2] and BESIDE or packed
end

-- Return how many of a range's next n jobs fit. The job that exceeds LEFT is the last one included.
local function fitting(r, n)
  local first, low = r.first + (r.passed or 0), 1
  if n == 1 or bytes_of(r.pack, first, first + n) < LEFT then return n end
  while low < n do
    local middle = math.floor((low + n) / 2)
    if bytes_of(r.pack, first, first + middle) < LEFT then low = middle + 1 else n = middle end
  end
  return n
end

-- Free a unique key that is held only until a node fetches the job.
local function start(pack)
  if pack[10] ~= '' and options_of(pack).holds == UNTIL_STARTED then free_unique(pack) end
end
