-- Removes our token from the lock. Removing the last token frees the lock and wakes one waiter.
-- The record is the run's, or 'killed'; the tick record may be '', and its life is in ms. Records are stored even if the
-- lock was lost, because the run did take place.
-- Replies 'ours' or 'not ours': what the lock was.
local record, tick_record, tick_life = ARGV[2], ARGV[3], ARGV[4]
local from, to = find(token)
local others = from and tokens:sub(2, from) .. tokens:sub(to + 1)
local is_last = from and not others:find('%S')
if is_last then
  redis.call('DEL', K)
else
  local error = write_error()
  if error then return error end
end
if record == 'killed' then record = record_of_killed() end
if record then remember(record) end
if at.t and tick_record ~= '' then store(at.t, 'tick', tick_record, tick_life) end
if is_last then
  wake()
elseif from then
  redis.call('SET', K, '{"token":"' .. others:match('^(.-) *$') .. facts, 'KEEPTTL')
end
return from and 'ours' or 'not ours'
