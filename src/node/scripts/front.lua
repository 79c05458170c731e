-- What the scripts of `pause` and `resume` share. A pause waits for a lock at the front of its line: see line.lua.
local FRONT = string.rep('0', 20)

-- A note cannot match, because JSON escapes its quotes.
local is_pause = facts and facts:find(',"pause":true', 1, true)

-- Returns whether a pause stood there.
local function leave_front()
  return first_in_line() == FRONT and redis.call('ZREM', at.i, redis.call('ZRANGE', at.i, 0, 0)[1]) == 1
end
