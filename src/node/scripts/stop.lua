-- Asks the run with our token to end, by adding a flag to the lock's value. It reads that with its next renewal.
-- Replies 'yes', or 'no' if that token no longer holds the lock.
local error = write_error()
if error then return error end
if not find(token) then return 'no' end
if not facts:find(STOP, 1, true) then redis.call('SET', K, seen:sub(1, -2) .. STOP .. '}', 'KEEPTTL') end
return 'yes'
