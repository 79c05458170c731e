-- Extends the lease if we hold the lock. Never shortens it or creates the key. ARGV[3] TTL in ms.
-- Replies 1 ours, 2 shared with an outer run, 3 ours with a stop request, 0 absent or held by another run.
local outer = join()
if not outer and not find(token) then return refused() or 0 end
local error = lengthen(ARGV[3])
if error then return error end
-- CLIENT TRACKING notifies only once per read, so read the key again after changing it.
redis.call('GETRANGE', K, 0, 0)
-- A note cannot match this text, because JSON escapes its quotes.
return outer and 2 or facts:find(',"stop":true', 1, true) and 3 or 1
