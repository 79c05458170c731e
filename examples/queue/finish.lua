-- Keeps the result of a task and removes the task, both or neither. A worker that was stopped for so long
-- that its lock was lost comes too late: its token is no longer at the lock's key.
local lock, tasks, results = KEYS[1], KEYS[2], KEYS[3]
local token, task, result = ARGV[1], ARGV[2], ARGV[3]

local holder = cjson.decode(redis.call('GET', lock) or '{"token":""}')
if not holder.token:find(token, 1, true) then return redis.error_reply('the lock was lost') end
if redis.call('LREM', tasks, 1, task) == 0 then return redis.error_reply('the task is not in the list') end
redis.call('RPUSH', results, result)
return 'done'
