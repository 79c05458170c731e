-- Prepended to the other scripts. KEYS[1] the lock; KEYS[2..] its side keys; ARGV[1] this run's token, then those of
-- its outer runs; ARGV[2] one letter per side key: w wake, f fence, l last, t tick, n newest, r runs.
-- Redis 6.2 can be configured to replicate scripts verbatim. It then rejects writes after TIME, unless the script
-- switches to effects replication.
if redis.replicate_commands then redis.replicate_commands() end
local K = KEYS[1]
local token, around = ARGV[1]:match('(%S+)(.*)')
local at = {}
for i = 1, #ARGV[2] do at[ARGV[2]:sub(i, i)] = KEYS[i + 1] end

-- Stores `text` at `name`, unless that key holds another application's data or a newer record. The pattern `head`
-- captures the number by which records are compared.
local function store(name, head, text, life)
  local kind = redis.call('TYPE', name).ok
  local old = kind == 'string' and redis.call('GETRANGE', name, 0, 63) or ''
  local before = tonumber(old:match(head))
  if kind ~= 'none' and not (before and before <= tonumber(text:match(head))) then return end
  redis.call('SET', name, text, 'PX', life)
end

-- The lock's value is {"token":"T1 T2",…}, with one token per holder. Search only this field: a note may quote a token.
local kind = redis.call('TYPE', K).ok
local seen = kind == 'string' and redis.call('GETRANGE', K, 0, 65535) or ''
local tokens, facts = seen:match('^{"token":"([^"]*)(".*)$')
tokens = ' ' .. (tokens or '') .. ' '
local function find(one) return tokens:find(' ' .. one .. ' ', 1, true) end

-- The value as returned to clients: its first KiB, with only the first token so that the holder's details fit.
local function shown()
  return (facts and '{"token":"' .. (tokens:match('%S+') or '') .. facts or seen):sub(1, 1025)
end

-- Tries a no-op write and returns its error, if any. This keeps a demoted master from replying "busy" or "not yours"
-- from stale data. It also protects later writes from OOM errors: ZREM needs no memory, and Redis lets a script finish
-- once it has written. Prefers K:wake, which is nearly always absent, because ZREM on a held lock would add to Redis's
-- error count.
local function refused()
  local proof = redis.pcall('ZREM', at.w or K, token)
  return type(proof) == 'table' and proof.err and not proof.err:find('WRONGTYPE', 1, true) and proof
end

-- If an outer run holds the lock, adds our token to the value and returns that run's token.
local function join()
  for one in around:gmatch('%S+') do
    if find(one) and (find(token) or #seen < 60000) then
      if not find(token) then
        refused()
        redis.call('SET', K, '{"token":"' .. tokens:sub(2) .. token .. facts, 'KEEPTTL')
      end
      return one
    end
  end
end

-- Raises the TTL, never lowers it. Fails or returns an error if the server is not a writable master.
local function lengthen(ttl)
  if redis.call('PTTL', K) >= tonumber(ttl) then return refused() end
  redis.call('PEXPIRE', K, ttl)
end

-- Returns 0 if K:wake is absent, 1 if it holds our wake-up, nil for other data, which must not be touched. If LRANGE is
-- denied (the first version's ACL lacks it), a wake-up is recognised only by its TTL of at most a second.
local function wakes()
  local kind = at.w and redis.call('TYPE', at.w).ok
  if kind == 'none' then return 0 end
  local left = kind == 'list' and redis.call('PTTL', at.w) or -1
  if left < 0 or left > 1000 then return nil end
  local list = redis.pcall('LRANGE', at.w, 0, 1)
  return (list.err or #list == 1 and list[1] == '1') and 1 or nil
end

-- Pushes one wake-up. The woken waiter must still acquire the lock.
local function wake()
  local there = wakes()
  if there == 0 then redis.call('RPUSH', at.w, '1') end
  if there then redis.call('PEXPIRE', at.w, 1000) end
end

-- Returns this node's last fencing token, or nil if K:fence holds other data.
local function counted()
  local last = redis.pcall('GETRANGE', at.f, 0, 31)
  return type(last) == 'string' and not last:find('%D') and (tonumber(last) or 0) or nil
end
