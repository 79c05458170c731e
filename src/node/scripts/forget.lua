-- Deletes the side keys of a free lock, as far as they hold what we write there.
-- Replies 'forgotten', 'unknown' if there was none, or 'held'.
local BEGINNINGS = {l = '^{"fencing":%d', r = '^{"fencing":%d', t = '^{"tick":%d', n = '^{"newest":%d', f = '^' .. string.rep('%d', 16) .. '$'}
local error = write_error()
if error then return error end
if facts then return 'held' end
local reply = 'unknown'
for letter, name in pairs(at) do
  local _, text = read(name, 31)
  if text:find(BEGINNINGS[letter]) and (letter ~= 'f' or redis.call('PTTL', name) >= 0) then
    redis.call('DEL', name)
    reply = 'forgotten'
  end
end
return reply
