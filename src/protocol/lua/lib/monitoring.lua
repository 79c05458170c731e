-- Selects the records of K:runs by which `redlock-run status` judges a lock. lib/history.lua describes them.
--
-- Redis serves nobody else meanwhile, and an alert reads all locks every minute. Parsing each record would take several
-- times as long as all the rest, so these functions search for plain texts whose first letter is rare.
local history = require('history')

local monitoring = {}

-- The ends of the members "ended", "begun", "not_started", "succeeded", "standby":true, "status":0 and "since".
local ENDED = 'nded":'
local BEGUN = 'begun":'
local NOT_STARTED = '_started":'
local SUCCEEDED = 'cceeded":'
local STANDBY = 'by":true'
local STATUS_0 = 'us":0,'
local SINCE = 'ince":"'

-- A run of a daemon has worked if it has lasted this many ms. src/subcommands/status/standby.rs has the same minute.
local SETTLED = 60000
-- Records of up to this many bytes are sent as they are, because selecting among them would save next to nothing.
local FEW_BYTES = 1000
-- Only the newest run of a kind can change a verdict. But the first record of that kind may be of the present run, and the
-- second of an earlier run that had lost its lock and ended late.
local NEWEST = 3

-- Returns the start of a day such as '2027-01-08' in ms since 1970.
local function midnight_of(date)
  local year, month, day = date:match('(%d+)-(%d+)-(%d+)')
  if not year then return 0 end
  -- These years begin in March, so that a leap day is the last day of its year.
  local years, months = year + math.floor((month - 3) / 12), (month - 3) % 12
  local leap_days = math.floor(years / 4) - math.floor(years / 100) + math.floor(years / 400)
  return (365 * years + leap_days + math.floor((153 * months + 2) / 5) + day - 719469) * 86400000
end

-- Returns a function that tells whether a run has lasted a minute. It gets the position in `runs` at which ENDED ends.
local function settled_test(runs)
  local date, midnight
  return function(at)
    local _, since = runs:find(SINCE, at, true)
    local ended = tonumber(runs:sub(at + 1, at + 13))
    if not (since and ended and since + 23 <= #runs) then return false end
    local day = runs:sub(since + 1, since + 10)
    if day ~= date then date, midnight = day, midnight_of(day) end
    -- The bytes of HH:MM:SS.mmm. The last number is what the sum would be if each were the digit 0.
    local h10, h1, _, m10, m1, _, s10, s1, _, ms100, ms10, ms1 = runs:byte(since + 12, since + 23)
    local seconds = ((h10 * 10 + h1) * 60 + m10 * 10 + m1) * 60 + s10 * 10 + s1
    return ended - midnight - (seconds * 1000 + ms100 * 100 + ms10 * 10 + ms1 - 1933013328) >= SETTLED
  end
end

-- Returns a text that only the runs of the same program as in `record` contain, or nil.
local function job_of(record)
  local _, quote = record:find('launches":', 1, true)
  if not quote then _, quote = record:find('program":', 1, true) end
  local _, since = record:find(SINCE, quote or 1, true)
  return quote and since and record:sub(quote, since)
end

-- Returns a position inside the record of the newest success, or nil. Its status directly follows the time of its end.
local function first_success(runs)
  local _, at = runs:find(STATUS_0, 1, true)
  while at and not runs:find('^%d,"stat', at - 12) do
    _, at = runs:find(STATUS_0, at, true)
  end
  return at
end

-- Selects the first `count` records that contain `text` after the position `from`, and that `accepts` accepts, if that is
-- given. It gets the positions of the record's start, of its end, and of the end of `text`. Returns the first such record.
-- `selection` is {runs, ends, chosen}. Record number N ends at `ends[N]`, and those positions are found only as needed.
local function choose(selection, text, count, accepts, from)
  local runs, ends, chosen, number, first = selection.runs, selection.ends, selection.chosen, 0, nil
  local _, at = runs:find(text, from or 1, true)
  while at do
    while ends[number] < at do
      number = number + 1
      ends[number] = ends[number] or runs:find('\n', ends[number - 1] + 1, true)
      if not ends[number] then return first end
    end
    if not accepts or accepts(ends[number - 1] + 1, ends[number], at) then
      chosen[number] = chosen[number] or runs:sub(ends[number - 1] + 1, ends[number])
      first, count = first or chosen[number], count - 1
      if count == 0 then break end
    end
    _, at = runs:find(text, ends[number] + 1, true)
  end
  return first
end

-- Selects the newest runs of a daemon's `job`, with or without --standby, and perhaps the newest that has lasted a minute.
local function choose_daemon(selection, job, wants_last_success)
  choose(selection, job, NEWEST)
  if not wants_last_success then return end
  local runs, has_settled = selection.runs, settled_test(selection.runs)
  choose(selection, ENDED, 1, function(from, to, at)
    local record = has_settled(at) and runs:sub(from, to)
    return record and (record:find(job, 1, true) or record:find(STANDBY, 1, true))
  end)
end

-- Selects the newest runs with --standby. Returns the job that they name as the daemon, for which a finished run counts
-- before an unfinished one.
local function choose_standbys(selection)
  local newest = choose(selection, STANDBY, NEWEST)
  local function has_ended(from, _, at) return selection.runs:sub(from, at):find(ENDED, 1, true) end
  return newest and job_of(newest:find(ENDED, 1, true) and newest or choose(selection, STANDBY, 1, has_ended) or newest)
end

-- Selects the newest runs with each kind of end, and the newest success of the program of `tick_record`, which may have
-- made up for a tick. `success` is the result of `first_success`.
local function choose_results(selection, success, tick_record)
  local runs, job = selection.runs, success and job_of(tick_record)
  local function has_started(from, to) return not runs:sub(from, to):find(NOT_STARTED, 1, true) end
  choose(selection, BEGUN, NEWEST)
  choose(selection, ENDED, NEWEST, choose(selection, NOT_STARTED, NEWEST) and has_started)
  choose(selection, success and '\n' or SUCCEEDED, 1, nil, success)
  if job then choose(selection, job, 1, function(from) return history.is_success(runs, from) end, success) end
end

-- Returns the records that monitoring needs, in their order, and then '...' if K:runs has lost records. Usually they end
-- with the newest success. For a daemon, or if a run without a tick has succeeded since the run of `tick_record`, older
-- runs matter too. `summary` is that of the lock. To find the last success of a daemon, every record may have to be parsed.
function monitoring.select(runs, summary, tick_record, wants_last_success)
  local leader = summary:find(STANDBY, 1, true) and job_of(summary)
  local has_daemon, success = leader or runs:find(STANDBY, 1, true), first_success(runs)
  if success and not has_daemon then
    local recent = runs:sub(1, runs:find('\n', success, true) or -1)
    local since = tick_record:find(SINCE, 1, true)
    if not since or recent:find(tick_record:match('^ince":"[^"]*', since), 1, true) then
      if #recent <= FEW_BYTES then return recent end
      runs = recent
    end
  end

  local selection, records = {runs = runs, ends = {[0] = 0}, chosen = {}}, {}
  choose_results(selection, success, tick_record)
  local daemon = has_daemon and choose_standbys(selection)
  if daemon then choose_daemon(selection, daemon, wants_last_success) end
  if leader and leader ~= daemon then choose_daemon(selection, leader, wants_last_success) end
  for number = 1, #selection.ends do records[#records + 1] = selection.chosen[number] end
  return table.concat(records) .. (runs:find('^[^\n]', -1) and '...' or '')
end

return monitoring
