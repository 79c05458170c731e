-- Removes our token from the lock. Removing the last token frees the lock and wakes one waiter.
-- ARGV[3] the run's record, or 'killed' to build it from the lock's value; ARGV[4] the tick record or ''; ARGV[5] its
-- TTL in ms. Records are stored even if the lock was lost, because the run did take place.
-- Replies 1 released, 0 absent or held by another run.

-- Returns the records at K:last or K:runs: '' if the key is absent, nil if it holds another application's data.
local function records(name)
  local kind = name and redis.call('TYPE', name).ok
  local text = kind == 'string' and redis.call('GETRANGE', name, 0, 4095) or ''
  return (kind == 'none' or text:find('^{"fencing":')) and text or nil
end

-- Stores the record at K:last and prepends it to K:runs (one record per line, truncated to 4 KiB). Adds the time of the
-- last success to the record of a failed run.
local function remember(record)
  local last, runs = records(at.l), records(at.r)
  local before = runs or ''
  -- Older versions write only K:last, so K:runs may lack that record.
  if last and not before:find(last, 1, true) then before = last .. '\n' .. before end
  local head, fencing = record:match('^({"fencing":(%d+),"ended":%d+,)')
  local own = before:find(head, 1, true)
  if own then
    -- Replace this run's record: the request is a retry, or a correction after the lock was found lost.
    before = before:sub(1, own - 1) .. before:sub((before:find('\n', own, true) or #before) + 1)
  end
  if not record:find('"status":0,', 1, true) then
    for line in before:gmatch('[^\n]+') do
      local succeeded = line:match('"ended":(%d+),"status":0,') or line:match(',"succeeded":(%d+)')
      if succeeded then
        record = record:sub(1, -2) .. ',"succeeded":' .. succeeded .. '}'
        break
      end
    end
  end
  if last and (tonumber(last:match('%d+')) or 0) <= tonumber(fencing) then redis.call('SET', at.l, record, 'PX', 3024000000) end
  if runs then redis.call('SET', at.r, (record .. '\n' .. before):sub(1, 4096), 'PX', 3024000000) end
end

local from, to = find(token)
local others = from and tokens:sub(2, from) .. tokens:sub(to + 1)
local is_last = from and not others:find('%S')
if is_last then
  redis.call('DEL', K)
else
  local error = refused()
  if error then return error end
end
if ARGV[3] then
  local record = ARGV[3]
  -- The value describes the outermost run. Store nothing if our token is not the first, or if the outermost run has
  -- already stored its own record.
  if record == 'killed' and from == 1 and not (records(at.l) or ''):find(facts:match('"since":"[^"]*'), 1, true) then
    local now = redis.call('TIME')
    local head = '{"fencing":%.0f,"ended":%.0f,"killed":true'
    record = string.format(head, at.f and counted() or 0, now[1] * 1000 + math.floor(now[2] / 1000)) .. facts:sub(2)
  end
  if record ~= 'killed' then remember(record) end
  if at.t and ARGV[4] ~= '' then store(at.t, '^{"tick":(%d+),', ARGV[4], ARGV[5]) end
end
if is_last then
  wake()
elseif from then
  redis.call('SET', K, '{"token":"' .. others:match('^(.-) *$') .. facts, 'KEEPTTL')
end
return from and 1 or 0
