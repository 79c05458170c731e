-- Follows common.lua in the scripts that take or lengthen a lease.

-- Returns the token of the outer run that holds the lock, if we may share it.
local function outer_holder()
  for one in outer_tokens:gmatch('%S+') do
    if find(one) and (find(token) or #seen < FULL) then return one end
  end
end

-- Adds our token to the value.
local function join()
  if find(token) then return end
  write_error()
  redis.call('SET', K, '{"token":"' .. tokens:sub(2) .. token .. facts, 'KEEPTTL')
end

-- Raises the TTL, never lowers it. Fails or returns an error if the server is not a writable master.
local function lengthen(ttl)
  if redis.call('PTTL', K) >= tonumber(ttl) then return write_error() end
  redis.call('PEXPIRE', K, ttl)
end
