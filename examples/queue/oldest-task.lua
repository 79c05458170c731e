-- Returns the oldest task of a customer, or nothing.
local tasks, customer = KEYS[1], ARGV[1]

for first = 0, redis.call('LLEN', tasks) - 1, 100 do
  for _, task in ipairs(redis.call('LRANGE', tasks, first, first + 99)) do
    if task ~= '' and task:match('^[^%c ]*') == customer then return task end
  end
end
