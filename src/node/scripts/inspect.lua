-- Reads the lock and its records. Never writes, so it works on a replica and for a read-only user.
-- Unless all runs are wanted, K:runs ends with its newest success: what happened before that is over.
-- Replies {type, PTTL, shown(), K:last, K:runs, K:tick, K:newest, K:fence}, with '' for a missing record.
local all_runs = ARGV[2] == 'all runs'
local function text(name)
  local found = name and redis.pcall('GETRANGE', name, 0, 16383)
  return type(found) == 'string' and found or ''
end
local runs = text(at.r)
if not all_runs then
  local _, to = runs:find('"ended":%d+,"status":0,[^\n]*\n')
  runs = runs:sub(1, to or -1)
end
return {kind, redis.call('PTTL', K), shown(), text(at.l), runs, text(at.t), text(at.n), text(at.f)}
