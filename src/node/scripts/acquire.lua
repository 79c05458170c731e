-- Takes the lock if it is free, or joins an outer run that holds it.
-- Replies, besides those of conditions.lua:
-- {'taken', fencing token or '', request time of the run or '', previous tick record or ''}
-- {'joined', token of the outer run}
-- {'busy', type of the key, PTTL, shown(), 1 if a release can wake us}
-- {'nested'}: an outer run holds the lock, and ours could not record its tick
-- {'free'}: the request was only to join
-- {'foreign', 'fence', its name}: another application's data is stored at K:fence
-- The TTL is in ms. The value is '' to join only. The condition, if any, is the name of its function.
local ttl, value, condition = ARGV[2], ARGV[3], ARGV[4]
local outer = outer_holder()
local refusal, requested_at, tick_record
-- Runs that share a lock do not keep each other out, so they could not make one run of a tick.
if condition and (not outer or condition == 'newest') then refusal, requested_at, tick_record = conditions[condition]() end
if refusal then return refusal end
if outer then
  join()
  return lengthen(ttl) or {'joined', outer}
end
if kind ~= 'none' then
  return write_error() or {'busy', kind, redis.call('PTTL', K), shown(), wake_ups() and 1 or 0}
end
if value == '' then return write_error() or {'free'} end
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
