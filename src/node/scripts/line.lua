-- Precedes acquire.lua for an attempt with a ticket. The line can only refuse an attempt, never grant one.
--
-- K:intent is a sorted set whose scores are all 0, so it is in the order of its entries, "TICKET DUE STATE WHO". DUE is
-- when the entry lapses, in ms; STATE is '-', or '!' once it has been called. Each poll writes the entry anew.

-- In ms: how long the line outlives its last poll, how late a poll may be, and how long a called waiter has to come.
local LINE_LIFE, LATE, CALL = 10000, 1000, 700
-- How many entries are looked at, or called, at once.
local MANY = 100

local function entries(from, to) return redis.call('ZRANGE', at.i, from, to or from) end

local function parts(entry)
  local ticket, due, state = entry:match('^(%d+) (%d+) ([-!]) ')
  return ticket, tonumber(due or ''), state == '!'
end

-- How many slots the waiter accepts.
local function slots_of(entry) return tonumber(entry:match(',"slots":(%d+)') or 1) end

local function put(old, ticket, due, rest)
  local entry = ticket .. ' ' .. digits(due) .. ' ' .. rest
  redis.call('ZADD', at.i, 0, entry)
  if old and old ~= entry then redis.call('ZREM', at.i, old) end
  return entry
end

-- `pause` is the time until our next poll, in ms; `freed` the number of the slot whose release has woken us, or 0.
-- `on_grant` is 'leave' or 'stay'.
-- Fails, before anything is written, on another application's data and for a user without the rights.
local function enter(ticket, pause, freed, on_grant, who)
  local now = clock()
  local function drop_if_lapsed(entry)
    local _, due = parts(entry)
    -- A DUE far ahead was written before the clock was set back.
    return (due <= now or due > now + LINE_LIFE) and redis.call('ZREM', at.i, entry)
  end
  local first = entries(0)[1]
  assert(not first or parts(first) and redis.call('PTTL', at.i) >= 0)
  redis.call('ZRANK', at.i, '')
  local old = redis.call('ZRANGEBYLEX', at.i, '[' .. ticket, '(' .. ticket .. '!')[1]
  local mine = put(old, ticket, now + math.min(pause + LATE, LINE_LIFE), '- ' .. who)
  redis.call('PEXPIRE', at.i, LINE_LIFE)
  local missed
  first = entries(0)[1]
  while drop_if_lapsed(first) do missed, first = missed or select(3, parts(first)), entries(0)[1] end
  local ahead = redis.call('ZRANK', at.i, mine)
  while ahead > 1 and drop_if_lapsed(entries(ahead - 1)[1]) do ahead = ahead - 1 end
  if ahead == 0 and kind == 'none' and on_grant == 'leave' then redis.call('ZREM', at.i, mine) end
  if ahead == 0 then return {'at', 1, 0, 0, {}} end

  local ring, call_ends = {}, nil
  local function call(entry)
    local theirs, due, is_called = parts(entry)
    -- A pause asks by itself, and must not lose the front for being late once.
    if not is_called and tonumber(theirs) ~= 0 then
      due = math.min(due, now + CALL)
      put(entry, theirs, due, '!' .. entry:match('^%d+ %d+ .(.*)'))
      ring[#ring + 1] = theirs
    end
    call_ends = call_ends or math.max(due - now, 0) + 1
  end
  -- Slots that somebody ahead of us accepts are not for us. The first who accepts a freed slot is to take it.
  local reserved, ours = slots_of(first), slots_of(mine)
  if missed then
    -- One has missed its call, so others may be dead too.
    for _, entry in ipairs(entries(0, MANY - 1)) do
      if entry ~= mine then call(entry) end
    end
  elseif kind == 'none' or select(3, parts(first)) or freed > 0 and (is_shared or ours > 1) and reserved >= freed then
    call(first)
  end
  if reserved < ours then
    for _, entry in ipairs(entries(0, math.min(ahead, MANY) - 1)) do
      if not missed and reserved < freed and slots_of(entry) >= freed then call(entry) end
      reserved = math.max(reserved, slots_of(entry))
    end
    if ahead > MANY then reserved = ours end
  end
  return {'at', ahead + 1, reserved, call_ends or 0, ring}
end

-- Returns whether the attempt must stay behind others, and its place: {'no line'} if the line cannot be used, or
-- {'at', our rank, how many slots are reserved for others, ms until a call ends or 0, tickets to ring}.
local function stand(turn)
  local ticket, pause, freed, on_grant, who = turn:match('(%d+) (%d+) (%d+) (%a+) (.*)')
  local works, place = false, nil
  if at.i and not write_error() then works, place = pcall(enter, ticket, tonumber(pause), tonumber(freed), on_grant, who) end
  return works and place[2] > 1, works and place or {'no line'}
end
