-- After a majority has granted the lock, sets it on a node that lost it or was down, and raises the fencing counter.
-- ARGV[3] TTL in ms; ARGV[4] the value to set; ARGV[5] the fencing token; ARGV[6] with --newest:
-- {"newest":N,"holder":…}. That is stored here, not in acquire.lua, so that a run which never starts does not block
-- older runs.
-- Replies 1 already ours, 2 set, 0 held by another run.
local ours = find(token)
local error = ours and lengthen(ARGV[3]) or not ours and refused()
if error then return error end
if at.f and (counted() or math.huge) < tonumber(ARGV[5]) then redis.call('SET', at.f, ARGV[5], 'EX', 604800) end
if at.n and (ours or kind == 'none') then store(at.n, '^{"newest":(%d+),', ARGV[6], 3024000000) end
if ours then return 1 end
if kind ~= 'none' then return 0 end
redis.call('SET', K, ARGV[4], 'NX', 'PX', ARGV[3])
return 2
