-- A plan with changes: two scripts as one atomic operation. Each has its own scope, so `assign` reads what `write` wrote.
-- The arguments are the header, those of `assign`, and those of `write`. The reply of `write` follows that of `assign`.
local header, plan, changes = unpack(ARGV)
local ARGV = {header, changes}  -- not a parameter: the scripts use all 200 locals that a function may have

local function write()
  -- script: kv_write_moves
end

local function assign()
  -- script: assign
end

local written = write()
local refusal = unpack(cmsgpack.unpack(written))
if refusal ~= 0 then return written end
ARGV = {header, plan}
local replies = assign()
if type(replies) ~= 'table' then return {replies, written} end
replies[#replies + 1] = written
return replies
