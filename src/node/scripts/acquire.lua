-- Takes the lock if it is free and our turn, or joins an outer run that holds it. take.lua or take_share.lua ends it.
-- Replies, besides those of conditions.lua and of the last part:
-- {'joined', token of the outer run}
-- {'busy', type of the key, PTTL, shown(), 1 if a release can wake us, the time in µs or 0, our place, the readers' shares}
-- {'free'}: the request was only to join
-- {'nested'}: an outer run holds the lock, and ours could not record its tick
-- {'inside a reader'}: an outer run has a share of the lock, and ours wants all of it
-- The TTL is in ms. The mode is 'alone' or 'shared:WHO'. gate.lua and line.lua read the turn, and describe the place.
-- The value is '' to join only. The condition, if any, is the name of its function.
local ttl, mode, turn = ARGV[2]:match('(%d+) (%S+) (.*)')
local reader = mode:match('^shared:(.*)')
local value, condition = ARGV[3], ARGV[4]
local outer = outer_holder()
local refusal, requested_at, tick_record
-- Runs that share a lock do not keep each other out, so they could not make one run of a tick.
if outer and condition == 'schedule' then return write_error() or {'nested'} end
if condition and (not outer or condition == 'newest') then refusal, requested_at, tick_record = conditions[condition]() end
if refusal then return refusal end
if outer then
  join()
  return lengthen(ttl) or {'joined', outer}
end
local is_inside = false
for one in (is_shared and outer_tokens or ''):gmatch('%S+') do is_inside = is_inside or tokens:find(' ' .. one .. ':', 1, true) end
if is_inside and not reader then return write_error() or {'inside a reader'} end
local is_open = kind == 'none' or reader and is_shared and #seen < FULL and not facts:find(STOP, 1, true)
-- A reader inside a reader must not wait for anybody who waits for the outer one.
if not (is_inside and #seen < 65000) then
  local is_behind, place = stand(turn)
  if is_behind or not is_open then
    local has_clock, _, micros = pcall(clock)
    return write_error() or {'busy', kind, redis.call('PTTL', K), shown(), wake_ups() and 1 or 0, has_clock and micros or 0, place,
      is_shared and tokens or ''}
  end
  if value == '' then return write_error() or {'free'} end
end
