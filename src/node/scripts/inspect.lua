-- Reads the lock and its records. Never writes, so it works on a replica and for a read-only user.
-- Unless all runs are wanted, K:runs ends with its newest success: what happened before that is over.
-- Replies {type, PTTL, shown(), K:last, K:runs, K:tick, K:newest, K:fence, the line, the readers' shares}, with '' for
-- what is missing or unknown.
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
-- The entries that have not lapsed; line.lua describes them. The rights to read them are optional.
local function waiting()
  local now, entries = clock(), {}
  for _, entry in ipairs(redis.call('ZRANGE', at.i, 0, -1)) do
    local due = tonumber(entry:match('^%d+ (%d+) [-!] ') or 0)
    if due > now and due <= now + 10000 then entries[#entries + 1] = entry end
  end
  return entries
end
local is_known, line = at.i, {}
if has_line() then is_known, line = pcall(waiting) end
return {kind, redis.call('PTTL', K), shown(), text(at.l), runs, text(at.t), text(at.n), text(at.f),
  is_known and line or '', is_shared and tokens or ''}
