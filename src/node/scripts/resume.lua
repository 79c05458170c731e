-- Lifts a pause, and clears the front of the line. With a token, takes back only what that one pause has done.
-- Replies {type of the key, PTTL, shown()}: what stood at the key before.
local error = write_error()
if error then return error end
local before = {kind, redis.call('PTTL', K), shown()}
local is_free = leave_front() and kind == 'none'
local from, to = find(token)
if is_pause and (token == '' or tokens == ' ' .. token .. ' ') then
  redis.call('DEL', K)
  is_free = true
elseif is_pause and from then
  redis.call('SET', K, '{"token":"' .. (tokens:sub(1, from) .. tokens:sub(to + 1)):sub(2, -2) .. facts, 'KEEPTTL')
end
if is_free then wake() end
return before
