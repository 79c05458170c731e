-- A waiter that gives up may have consumed a wake-up. Pushes a new one if the lock is free.
-- Replies 1 pushed, 0 the lock is held.
local error = refused()
if error then return error end
if kind ~= 'none' then return 0 end
wake()
return 1
