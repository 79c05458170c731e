-- Removes our token from the lock. Removing the last token frees the lock and wakes one waiter, unless there is a line.
-- The record is the run's, or 'killed'; the tick record may be '', and its life is in ms. Records are stored even if the
-- lock was lost, because the run did take place.
-- With 'if stopped' behind them, the tick record is stored only if our run was asked to stop.
-- Replies {'ours' or 'not ours', the ticket of the first in line or ''}: what the lock was, and whom to ring.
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
if ARGV[5] and not (from and facts:find(STOP, 1, true)) then tick_record = '' end
if at.t and tick_record ~= '' then store(at.t, 'tick', tick_record, tick_life) end
local following
if is_last then
  following = first_in_line() or wake()
elseif from then
  local _, last = facts:find(OF_ACQUIRE, 1, true)
  if last and not facts:find(RELEASED, 1, true) then
    if from == 1 then
      facts = facts:sub(1, last) .. RELEASED .. facts:sub(last + 1)
    elseif not others:find(' %S') then
      -- A request to stop the runs under `acquire` ends with the last of them.
      facts = facts:gsub(STOP .. '.*', '}')
    end
  end
  redis.call('SET', K, '{"token":"' .. others:match('^(.-) *$') .. facts, 'KEEPTTL')
end
return {from and 'ours' or 'not ours', following or ''}
