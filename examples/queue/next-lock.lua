-- Returns the lock for the oldest task whose customer is not locked, or nothing.
local tasks, prefix = KEYS[1], ARGV[1]

local is_locked = {}
for first = 0, redis.call('LLEN', tasks) - 1, 100 do
  for _, task in ipairs(redis.call('LRANGE', tasks, first, first + 99)) do
    local lock = prefix .. task:match('^[^%c ]*')
    if task ~= '' and not is_locked[lock] then
      if redis.call('EXISTS', lock) == 0 then return lock end
      is_locked[lock] = true
    end
  end
end
