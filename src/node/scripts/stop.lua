-- Asks a run to end by adding a flag to the lock's value. The holder reads it with the next renewal.
-- ARGV[1] the holder's token. Replies 1 flag set, 0 that token no longer holds the lock.
local error = refused()
if error then return error end
if not find(token) then return 0 end
if not facts:find(',"stop":true', 1, true) then redis.call('SET', K, seen:sub(1, -2) .. ',"stop":true}', 'KEEPTTL') end
return 1
