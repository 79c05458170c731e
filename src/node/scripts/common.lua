-- Begins nearly every script. KEYS[1] is the lock, KEYS[2..] are its side keys. ARGV[1] is "LETTERS:TOKEN OUTER…": one
-- letter for each side key (w wake, f fence, l last, t tick, n newest, r runs, i the line), our token, and those of our outer runs.
-- Redis 6 can be configured to replicate scripts verbatim. It then rejects writes after TIME, unless the script switches
-- to effects replication.
if redis.replicate_commands then redis.replicate_commands() end
local K = KEYS[1]
local letters, token, outer_tokens = ARGV[1]:match('(%a*):(%S*)(.*)')
local at = {}
for i = 1, #letters do at[letters:sub(i, i)] = KEYS[i + 1] end

-- How long things are kept, in ms: a wake-up for a second, the fencing counter for 7 days, records for 35.
local WAKE_LIFE, FENCE_LIFE, RECORD_LIFE = 1000, 604800000, 3024000000
-- A value of this length takes no further token, so that scripts can always read all of it.
local FULL = 60000
-- `redlock-run stop` appends this to the value. A note cannot match it, because JSON escapes its quotes.
local STOP = ',"stop":true'
-- A lock that `redlock-run acquire` has taken has the first in its value, and the second once only runs are left in it.
local OF_ACQUIRE, RELEASED = '"program":"redlock-run acquire"', ',"released":true'

-- Returns the type of a key, and its text up to the byte `last`; '' unless it is a string.
local function read(name, last)
  local kind = redis.call('TYPE', name).ok
  return kind, kind == 'string' and redis.call('GETRANGE', name, 0, last) or ''
end

-- Returns the server's time in ms, and in µs.
local function clock()
  local now = redis.call('TIME')
  local micros = tonumber(now[1]) * 1000000 + tonumber(now[2])
  return math.floor(micros / 1000), micros
end

-- Lua would write a large number with an exponent.
local function digits(number) return string.format('%.0f', number) end

-- The lock's value is {"token":"T1 T2",…}, with one token per holder. Search only this field: a note may quote a token.
local kind, seen = read(K, 65535)
local tokens, facts = seen:match('^{"token":"([^"]*)(".*)$')
tokens = ' ' .. (tokens or '') .. ' '
local function find(one) return tokens:find(' ' .. one .. ' ', 1, true) end

-- Whether readers have the lock: see readers.lua.
local is_shared = facts and facts:find('^","shared":true')

-- The value as returned to clients: its first KiB, with only the first token so that the holder's details fit.
local function shown()
  return (facts and '{"token":"' .. (tokens:match('%S+') or '') .. facts or seen):sub(1, 1025)
end

-- Tries a no-op write and returns its error, if any. This keeps a demoted master from replying "busy" or "not yours"
-- from stale data. It also protects later writes from OOM errors: ZREM needs no memory, and Redis lets a script finish
-- once it has written. Prefers the line, then K:wake, which is nearly always absent: ZREM on a key of another type
-- would add to Redis's error count.
local function write_error()
  local proof = redis.pcall('ZREM', at.i or at.w or K, token)
  return type(proof) == 'table' and proof.err and not proof.err:find('WRONGTYPE', 1, true) and proof
end

-- Returns 0 if K:wake is absent, 1 if it holds our wake-up, nil for other data, which must not be touched. If LRANGE is
-- denied (4078385 did not ask for it), a wake-up is recognised only by its short TTL.
local function wake_ups()
  local kind = at.w and redis.call('TYPE', at.w).ok
  if kind == 'none' then return 0 end
  local left = kind == 'list' and redis.call('PTTL', at.w) or -1
  if left < 0 or left > WAKE_LIFE then return nil end
  local list = redis.pcall('LRANGE', at.w, 0, 1)
  return (list.err or #list == 1 and list[1] == '1') and 1 or nil
end

-- Pushes one wake-up. The woken waiter must still acquire the lock.
local function wake()
  local there = wake_ups()
  if there == 0 then redis.call('RPUSH', at.w, '1') end
  if there then redis.call('PEXPIRE', at.w, WAKE_LIFE) end
end

-- Whether anybody may stand in line. Without the right to TYPE nothing works, so this adds nothing to the log of refusals.
local function has_line() return at.i and redis.call('TYPE', at.i).ok == 'zset' end

-- Returns the ticket of the first in line, and when its entry lapses. line.lua describes the entries.
local function first_in_line()
  return (has_line() and redis.pcall('ZRANGE', at.i, 0, 0)[1] or ''):match('^(%d+) (%d+) [-!] ')
end

-- Returns this node's last fencing token, or nil if K:fence holds other data. For an absent key, Kvrocks has no text.
local function last_fencing()
  local last = redis.pcall('GETRANGE', at.f, 0, 31) or ''
  return type(last) == 'string' and not last:find('%D') and (tonumber(last) or 0) or nil
end
