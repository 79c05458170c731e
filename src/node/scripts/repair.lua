-- After a majority has granted the lock, sets it on a node that lost it or was down, and raises the fencing counter.
-- With --newest, also stores {"newest":N,"holder":…}. That is done here, not in acquire.lua, so that a run which never
-- starts does not block older runs.
-- The value is '' for a run that has joined another.
-- Replies 'ours' if it was already, 'restored', or 'not ours'.
local ttl, value, fencing, newest = ARGV[2], ARGV[3], ARGV[4], ARGV[5]
local ours = find(token)
local error = ours and lengthen(ttl) or not ours and write_error()
if error then return error end
if at.f and (last_fencing() or math.huge) < tonumber(fencing) then redis.call('SET', at.f, fencing, 'PX', FENCE_LIFE) end
if at.n and (ours or kind == 'none') then store(at.n, 'newest', newest, RECORD_LIFE) end
if ours then return 'ours' end
if kind ~= 'none' or value == '' then return 'not ours' end
redis.call('SET', K, value, 'NX', 'PX', ttl)
return 'restored'
