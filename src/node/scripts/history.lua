-- K:runs has a line for each run, the newest first. Precedes records.lua and begin.lua.

-- How many bytes are kept, and how many runs even if they need more.
local HISTORY, ALWAYS_KEPT = 8192, 10
-- Successes are dropped until this many are left. Only every sixth run then pays for taking the text apart.
local TRIMMED = 7168
-- No other record has the status 0 right behind its time.
local SUCCESS = '^{"fencing":%d+,"ended":(%d+),"status":0,'

-- Returns the records at K:last or K:runs: '' if the key is absent, nil if it holds another application's data.
local function records(name)
  if not name then return nil end
  local kind, text = read(name, 16383)
  return (kind == 'none' or text:find('^{"fencing":')) and text or nil
end

-- Returns the text by which the start of this record's run is found. Its first letter is rare, so the search is fast.
local function start_of(record) return 'begun":true,' .. (record:match('"holder":.-"since":"[^"]*"') or record) end

-- Stores K:runs. If it is too long, drops the oldest successes, then the oldest others, and ends it with '...'.
local function store_history(text)
  if #text > HISTORY then
    local lines, size, to = {}, 0, text:find('\n', 1, true)
    while to do
      lines[#lines + 1] = text:sub(size + 1, to)
      size, to = to, text:find('\n', to + 1, true)
    end
    local function drop(kind, most)
      for i = #lines, ALWAYS_KEPT + 1, -1 do
        if size <= most then break end
        if lines[i]:find(kind) then size = size - #table.remove(lines, i) end
      end
    end
    drop(SUCCESS, TRIMMED)
    drop('', HISTORY - 3)
    if size < #text then lines[#lines + 1] = '...' end
    text = table.concat(lines)
  end
  redis.call('SET', at.r, text, 'PX', RECORD_LIFE)
end
