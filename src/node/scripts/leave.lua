-- Leaves the line, with the lock or without. The ticket is '' for a waiter that does not stand in it.
-- Replies the ticket to ring, if we were first, or if the lock is free: we may have consumed a wake-up. Else ''.
local ticket = ARGV[2]
local error = write_error()
if error then return error end
local was_first = first_in_line() == ticket
local mine = ticket ~= '' and has_line() and redis.pcall('ZRANGEBYLEX', at.i, '[' .. ticket, '(' .. ticket .. '!')[1]
if mine then redis.call('ZREM', at.i, mine) end
local following = (was_first or kind == 'none') and first_in_line()
if kind == 'none' and not following then wake() end
return following or ''
