-- Takes a free lock as a pause, or joins the pause that has it. At a busy lock, takes the front of the line.
-- In ms: the length of the pause, and for how long a pause that we join must last until we are done.
-- Once no job runs, the step is 'last': the length counts from now, and our value describes the pause.
-- Replies:
-- {'paused', PTTL}
-- {'busy', type of the key, PTTL, shown(), 1 if we have the front of the line}
-- {'outer'}: a run around us holds the lock
-- {'inside a reader'}: a run around us has a share, which neither keeps other readers out nor ends while we wait
local length, meanwhile, is_last, value, who = tonumber(ARGV[2]), tonumber(ARGV[3]), ARGV[4] == 'last', ARGV[5], ARGV[6]
-- In ms: when our entry lapses, and how long the line outlives it.
local DUE, LINE_LIFE = 5000, 10000
-- Each pause adds its token, so that one that gives up leaves the others in place. Beyond this, only the first is kept.
local MANY_TOKENS = 2000

-- Fails, before anything is written, on another application's data and for a user without the rights.
local function stand_in_front()
  assert(redis.call('TYPE', at.i).ok == 'none' or first_in_line() and redis.call('PTTL', at.i) >= 0)
  redis.call('ZRANGE', at.i, 0, 0)
  local entry = FRONT .. ' ' .. digits(clock() + DUE) .. ' - ' .. who
  leave_front()
  redis.call('ZADD', at.i, 0, entry)
  redis.call('PEXPIRE', at.i, LINE_LIFE)
end

local error = write_error()
if error then return error end
for one in outer_tokens:gmatch('%S+') do
  if find(one) then return {'outer'} end
  if tokens:find(' ' .. one .. ':', 1, true) then return {'inside a reader'} end
end
if kind ~= 'none' and not is_pause then
  return {'busy', kind, redis.call('PTTL', K), shown(), at.i and pcall(stand_in_front) and 1 or 0}
end

local ttl = is_last and length or math.max(length, meanwhile)
if is_pause and tokens ~= ' ' .. token .. ' ' then
  ttl = math.max(redis.call('PTTL', K), is_last and length or meanwhile)
  local all = #tokens < MANY_TOKENS and tokens or tokens:match('^ %S+ ')
  if not all:find(token, 1, true) then all = all .. token .. ' ' end
  -- A pause that is only lengthened keeps its note.
  local has_news = is_last and (value:find(',"note":', 1, true) or not facts:find(',"note":', 1, true))
  value = '{"token":"' .. all:sub(2, -2) .. (has_news and value:match('^{"token":"[^"]*(".*)$') or facts)
end
-- Listings find a lock by its side keys, so one of them must last as long as the pause.
local fencing = at.f and last_fencing()
if fencing and (fencing == 0 or redis.call('PTTL', at.f) >= 0) and redis.call('PTTL', at.f) < ttl then
  local _, micros = clock()
  redis.call('SET', at.f, digits(math.max(fencing, micros)), 'PX', digits(math.max(ttl, FENCE_LIFE)))
end
redis.call('SET', K, value, 'PX', digits(ttl))
leave_front()
return {'paused', ttl}
