-- Reads the lock and its records. Never writes, so it works on a replica and for a read-only user.
-- Replies {type, PTTL, shown(), K:last, K:runs, K:tick}, with '' for a missing record.
local function text(name)
  local found = name and redis.pcall('GETRANGE', name, 0, 4095)
  return type(found) == 'string' and found or ''
end
return {kind, redis.call('PTTL', K), shown(), text(at.l), text(at.r), text(at.t)}
