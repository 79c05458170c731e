-- A waiter that gives up may have consumed a wake-up. Pushes a new one if the lock is free.
-- Replies 'yes', or 'no' if the lock is held.
local error = write_error()
if error then return error end
if kind ~= 'none' then return 'no' end
wake()
return 'yes'
