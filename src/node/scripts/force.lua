-- Deletes the lock if it still has the value that inspect.lua returned. Replies 'yes', or 'no' if the value has changed.
local inspected = ARGV[2]
if kind ~= 'string' or shown() ~= inspected then return write_error() or 'no' end
redis.call('DEL', K)
wake()
return 'yes'
