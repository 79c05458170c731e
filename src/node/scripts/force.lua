-- Deletes the lock if it is still the one whose value inspect.lua returned. Replies 'yes', or 'no' if it is another.
local inspected = ARGV[2]
-- What all nodes have of a lock of ours: neither its tokens nor a request to stop.
local function holder(value)
  local facts = value:match('^{"token":"[^"]*(".*)}$')
  return facts and (facts:gsub(STOP .. '.*', '')) or value
end
if kind ~= 'string' or holder(shown()) ~= holder(inspected) then return write_error() or 'no' end
redis.call('DEL', K)
wake()
return 'yes'
