-- Extends the lease if we hold the lock. Never shortens it or creates the key.
-- Replies 'ours', 'shared' with an outer run, 'stop' if it is ours with a stop request, or 'not ours'.
local ttl = ARGV[2]
local outer = outer_holder()
if outer then join() end
if not outer and not find(token) then return write_error() or 'not ours' end
local error = lengthen(ttl)
if error then return error end
-- CLIENT TRACKING notifies only once per read, so read the key again after changing it.
redis.call('GETRANGE', K, 0, 0)
return outer and 'shared' or facts:find(STOP, 1, true) and 'stop' or 'ours'
