-- The records of runs, at K:last and K:runs. Precedes release.lua.

-- Stores the record at K:last, and at the head of K:runs in place of the start of its run. Adds the time of the last
-- success to the record of a failed run.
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
  local start = start_of(record)
  if before:find(start, 1, true) then
    before = before:gsub('[^\n]+\n?', function(line) return line:find(start, 1, true) and '' end)
  end
  if not record:find(SUCCESS) then
    for line in before:gmatch('[^\n]+') do
      local succeeded = line:match(SUCCESS) or line:match(',"succeeded":(%d+)')
      if succeeded then
        record = record:sub(1, -2) .. ',"succeeded":' .. succeeded .. '}'
        break
      end
    end
  end
  if last and tonumber(last:match('%d+') or 0) <= tonumber(fencing) then redis.call('SET', at.l, record, 'PX', RECORD_LIFE) end
  if runs then store_history(record .. '\n' .. before) end
end

-- Builds the record of a run whose redlock-run was killed, from the lock's value. That describes the outermost run, so
-- there is none if our token is not the first, or if the outermost run has already stored its own record.
local function record_of_killed()
  if find(token) ~= 1 or (records(at.l) or ''):find(facts:match('"since":"[^"]*'), 1, true) then return nil end
  local now = clock()
  return '{"fencing":' .. digits(at.f and last_fencing() or 0) .. ',"ended":' .. digits(now) .. ',"killed":true' .. facts:sub(2)
end
