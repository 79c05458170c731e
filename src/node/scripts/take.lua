-- Ends acquire.lua: sets the absent key.
-- Replies:
-- {'taken', fencing token or '', request time of the run or '', previous tick record or ''}
-- {'foreign', 'fence', its name}: another application's data is stored at K:fence
-- Scripts do not roll back, so nothing that can fail may follow the SET. These calls do nothing to the absent key, but
-- check the permissions that extend and release will need.
redis.call('ZREM', K, token)
redis.call('GETRANGE', K, 0, 0)
redis.call('PTTL', K)
redis.call('PEXPIRE', K, ttl)
redis.call('DEL', K)
local fencing = ''
if at.f then
  local last = last_fencing()
  if not last then return {'foreign', 'fence', at.f} end
  -- From 2^53 on, Lua cannot count.
  if last >= 9007199254740991 then last = 0 end
  local _, micros = clock()
  fencing = digits(math.max(last + 1, micros))
  redis.call('SET', at.f, fencing, 'PX', FENCE_LIFE)
end
if wake_ups() == 1 then redis.call('DEL', at.w) end
redis.call('SET', K, value, 'NX', 'PX', ttl)
return {'taken', fencing, requested_at or '', tick_record or ''}
