-- Asks the run with our token to end, by adding a flag to the lock's value. It reads that with its next renewal.
-- If further tokens follow, ours is that of `acquire` or the fixed one of readers, and it is their runs that are asked.
-- The kind of stop is 'plain' or 'force'. Replies 'yes', or 'no' if none of those runs holds the lock any more.
local flag = ARGV[2] == 'force' and STOP .. ',"force":true' or STOP
local error = write_error()
if error then return error end
local of_acquire, runs = outer_tokens:find('%S'), false
for one in (of_acquire and outer_tokens or token):gmatch('%S+') do
  local _, to = tokens:find(' ' .. one .. ':', 1, true)
  runs = runs or find(one) or to and tonumber(tokens:match('%d+', to)) > clock()
end
local unflagged = seen:gsub(STOP .. '.*', '}')
if runs and not facts:find(flag, 1, true) then
  redis.call('SET', K, unflagged:sub(1, -2) .. flag .. '}', 'KEEPTTL')
elseif not runs and of_acquire and find(token) and unflagged ~= seen then
  redis.call('SET', K, unflagged, 'KEEPTTL')
end
return runs and 'yes' or 'no'
