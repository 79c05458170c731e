-- Puts the start of a run at the head of K:runs, but only while the run holds the lock: it must not follow the release.
-- Replies 'ours' or 'not ours'.
local start = ARGV[2]
-- Just after a hand-over there may be a wake-up, on which the try would add to the error count of Redis.
local error = wake_ups() == 0 and write_error()
if error then return error end
if not find(token) then return 'not ours' end
local runs = records(at.r)
if runs and not runs:find(start_of(start), 1, true) then store_history(start .. '\n' .. runs) end
return 'ours'
