-- Deletes the lock if its value has not changed since it was inspected.
-- ARGV[3] the value that inspect.lua returned. Replies 1 freed, 0 the value has changed.
if kind ~= 'string' or shown() ~= ARGV[3] then return refused() or 0 end
redis.call('DEL', K)
wake()
return 1
