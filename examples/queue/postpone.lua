-- Moves all tasks of a customer to the end of the list, in their order, so that the other customers come first.
local tasks, customer = KEYS[1], ARGV[1]

local all, own, others = redis.call('LRANGE', tasks, 0, -1), {}, {}
for _, task in ipairs(all) do
  table.insert(task:match('^[^%c ]*') == customer and own or others, task)
end
if #others == 0 then return end
-- This removes nothing. If the ACL denies LTRIM, the script fails here, before it has doubled the list.
redis.call('LTRIM', tasks, 0, -1)
-- The old entries go last, so that an error loses no task.
for _, task in ipairs(others) do redis.call('RPUSH', tasks, task) end
for _, task in ipairs(own) do redis.call('RPUSH', tasks, task) end
redis.call('LTRIM', tasks, #all, -1)
