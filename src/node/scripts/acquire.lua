-- Takes the lock if it is free, or joins an outer run that holds it.
-- ARGV[3] TTL in ms; ARGV[4] the value to set, or '' to join only. With --newest: ARGV[5] the run's number. With
-- --once-per, in ms: ARGV[5] the age of the run; ARGV[6] the period; ARGV[7] how far apart hosts may start.
-- Replies:
-- {0, PTTL, shown(), type of the key, 1 if a release can wake us}: busy
-- {1, fencing token or '', request time of the run or '', previous tick record or ''}: taken
-- {2, token of the outer run}: joined
-- {3, n}: another application's data is stored at K:fence (n = 0), K:tick (1) or K:newest (2)
-- {4}: free, but the request was only to join
-- {5, tick record, request time of the run}: this tick has already been completed
-- {6, value of K:newest}: a newer run has started
local outer = join()
if outer then return lengthen(ARGV[3]) or {2, outer} end
local asked, mark = '', ''
if at.n then
  local newest = redis.pcall('GETRANGE', at.n, 0, 1100)
  if type(newest) ~= 'string' then return newest.err:find('WRONGTYPE', 1, true) and {3, 2} or newest end
  local number = tonumber(newest:match('^{"newest":(%d+),'))
  if newest ~= '' and not number then return {3, 2} end
  if number and number > tonumber(ARGV[5]) then return refused() or {6, newest} end
elseif ARGV[5] then
  local now = redis.call('TIME')
  now = now[1] * 1000 + math.floor(now[2] / 1000)
  asked = now - ARGV[5]
  mark = redis.pcall('GETRANGE', at.t, 0, 1100)
  if type(mark) ~= 'string' then return mark.err:find('WRONGTYPE', 1, true) and {3, 1} or mark end
  local last = tonumber(mark:match('^{"tick":(%d+),'))
  if mark ~= '' and not last then return {3, 1} end
  if last and last > now + ARGV[7] then
    -- The record was written while the clock was ahead. It would suppress the next tick and block newer records.
    redis.call('DEL', at.t)
    mark = ''
  elseif last then
    -- Early versions store no phase. The period may have been shortened since the record was written.
    local early = math.max(ARGV[7], ARGV[6] / 4)
    local phase = tonumber(mark:match('^{"tick":%d+,"phase":(%d+),')) or last + ARGV[6] - early
    if asked < math.min(phase, last + ARGV[6]) then
      local error = refused()
      if error then return error end
      wake()
      return {5, mark, asked}
    end
  end
  asked = string.format('%.0f', asked)
end
if kind ~= 'none' then
  return refused() or {0, redis.call('PTTL', K), shown(), kind, wakes() and 1 or 0}
end
if ARGV[4] == '' then return refused() or {4} end
-- Scripts do not roll back, so nothing that can fail may follow the SET. These calls do nothing to the absent key, but
-- check the permissions that extend and release will need.
redis.call('ZREM', K, token)
redis.call('GETRANGE', K, 0, 0)
redis.call('PTTL', K)
redis.call('PEXPIRE', K, ARGV[3])
redis.call('DEL', K)
local fencing = ''
if at.f then
  local last = counted()
  if not last then return {3, 0} end
  if last >= 9007199254740991 then last = 0 end
  local now = redis.call('TIME')
  fencing = string.format('%.0f', math.max(last + 1, now[1] * 1000000 + now[2]))
  redis.call('SET', at.f, fencing, 'EX', 604800)
end
if wakes() == 1 then redis.call('DEL', at.w) end
redis.call('SET', K, ARGV[4], 'NX', 'PX', ARGV[3])
return {1, fencing, asked, mark}
