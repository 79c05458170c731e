-- Replaces our token with another, and sets the TTL, in ms. Replies 'yes' if the lock has the other token now, else 'no'.
local successor, ttl = ARGV[2], ARGV[3]
local error = write_error()
if error then return error end
local from, to = find(token)
if not from then return find(successor) and 'yes' or 'no' end
local list = tokens:sub(1, from) .. successor .. tokens:sub(to)
redis.call('SET', K, '{"token":"' .. list:sub(2, -2) .. facts, 'PX', ttl)
return 'yes'
