-- Precedes acquire.lua if the run has a condition. Each function reads its own arguments, from ARGV[5] on, and returns
-- the reply that refuses the run. Otherwise it may return, after nil, what the reply 'taken' is to carry.
-- Replies:
-- {'foreign', 'condition', its name}: another application's data is stored at the condition's side key
-- {'done', tick record, request time of the run}: this tick has already been completed
-- {'ahead', this node's time}: the tick of --schedule lies too far in the future
-- {'outdated', value of K:newest, its name}: a newer run has started
local conditions = {}

-- Returns the record at `name` or '', and the number of its first JSON member, `member`. Or, third, the reply to give.
local function read_record(name, member)
  local text = redis.pcall('GETRANGE', name, 0, 1100) or ''
  local foreign = {'foreign', 'condition', name}
  if type(text) ~= 'string' then return nil, nil, text.err:find('WRONGTYPE', 1, true) and foreign or text end
  local number = tonumber(text:match('^{"' .. member .. '":(%d+),') or '')
  return text, number, text ~= '' and not number and foreign
end

function conditions.newest()
  local ours = tonumber(ARGV[5])
  local record, newest, failure = read_record(at.n, 'newest')
  if failure then return failure end
  if newest and newest > ours then return write_error() or {'outdated', record, at.n} end
end

-- Replies that this tick is done, and passes the wake-up on: the other runs of the tick are to hear it too.
local function done(record, requested_at)
  local error = write_error()
  if error then return error end
  wake()
  return {'done', record, requested_at}
end

-- Reads K:tick as read_record does, but deletes a record that was requested after `latest`. It was written while the
-- clock was ahead, and would suppress the next tick and block newer records.
local function read_tick(latest)
  local record, last, failure = read_record(at.t, 'tick')
  if not last or last <= latest then return record, last, failure end
  redis.call('DEL', at.t)
  return ''
end

-- In ms: the age of the run, its tick, how long before that a run of another schedule counts for it, and how far it may
-- be ahead of this node's clock. Then the hash of the expression.
function conditions.schedule()
  local age, tick, near, lead = tonumber(ARGV[5]), tonumber(ARGV[6]), tonumber(ARGV[7]), tonumber(ARGV[8])
  local now = clock()
  if tick > now + lead then return {'ahead', now} end
  local record, last, failure = read_tick(now + lead)
  if failure then return failure end
  -- Not "the same tick": hosts in two time zones would then run everything twice.
  local open = last and (tonumber(record:match('"schedule":' .. ARGV[9] .. ',"next":(%d+)') or '') or last + near)
  if open and tick < open then return done(record, now - age) end
  return nil, digits(now - age), record
end

-- In ms: the age of the run, the period, and how far apart hosts may start.
function conditions.once_per()
  local age, period, apart = tonumber(ARGV[5]), tonumber(ARGV[6]), tonumber(ARGV[7])
  local now = clock()
  local requested_at = now - age
  local record, last, failure = read_tick(now + apart)
  if failure then return failure end
  if last then
    -- Early versions store no phase. The period may have been shortened since the record was written.
    local phase = tonumber(record:match('^{"tick":%d+,"phase":(%d+),') or '') or last + period - math.max(apart, period / 4)
    if requested_at < math.min(phase, last + period) then return done(record, requested_at) end
  end
  return nil, digits(requested_at), record
end
