-- Extends the lease if we hold the lock. Never shortens it or creates the key.
-- Replies 'ours', 'shared' with an outer run, or 'not ours'. If our job is to end, ' stop' or ' force' follows.
-- For a reader, readers.lua precedes it. One that has joined a writer has no share.
local ttl, is_reader = ARGV[2], ARGV[3] == 'reader'
local outer = outer_holder()
if outer then join() end
if is_reader and is_shared then
  local refusal = write_error() or not keep_share(ttl) and 'not ours'
  if refusal then return refusal end
else
  if not outer and not find(token) then return write_error() or 'not ours' end
  local error = lengthen(ttl)
  if error then return error end
  -- CLIENT TRACKING notifies only once per read, so read the key again after changing it.
  redis.call('GETRANGE', K, 0, 0)
end
local request = facts:find(STOP .. ',"force":true', 1, true) and ' force' or facts:find(STOP, 1, true) and ' stop' or ''
-- An outer run ends us with its own job, but `acquire` has none. The token of a run is a UUID of version 4.
for one in outer_tokens:gmatch('%S+') do
  local place = find(one) or tokens:find(' ' .. one .. ':', 1, true)
  local is_acquire = place == 1 and facts:find(OF_ACQUIRE, 1, true) and not facts:find(RELEASED, 1, true)
  if place and one:sub(15, 15) == '4' and not is_acquire then request = '' end
end
return (outer and 'shared' or 'ours') .. request
