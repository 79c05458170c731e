-- The guard's release after redlock-run was killed. Releases the lock as release.lua does, and builds the record of the run
-- from the lock's value. If the run was asked to stop, its tick counts as done.
--
-- KEYS[1]  K, the lock
-- KEYS[2]  K:wake, optional
-- KEYS[3]  K:intent, the wait queue, optional
-- KEYS[4]  K:last, optional
-- KEYS[5]  K:runs, optional
-- KEYS[6]  K:tick, optional
-- KEYS[7]  K:fence, optional
-- ARGV[1]  the token of the run
-- ARGV[2]  the tick record, or ''
-- ARGV[3]  the TTL of the tick record and of the run's record, in ms; 0 if the run has no tick
--
-- Replies {'ours' or 'not ours', the ticket of the waiter that the client must wake or ''}.
local conditions = require('conditions')
local fence = require('fence')
local history = require('history')
local lock_key = require('lock_key')
local server = require('server')
local wait_queue = require('wait_queue')

local keys = server.name_keys(KEYS, {'lock', 'wake', 'queue', 'last', 'runs', 'tick', 'fence'})
local token, tick_record, tick_ttl = ARGV[1], ARGV[2], tonumber(ARGV[3])

local lock = lock_key.read(keys.lock)
local outcome = lock_key.release_or_end_delay(keys, lock, token)
if outcome.err then return outcome end
if outcome.is_free then fence.mark_release(keys.fence) end

local record = history.record_of_killed(keys, lock, token)
if record then history.add_end(keys, record, tick_ttl) end
if keys.tick and tick_record ~= '' and outcome.was_ours and lock_key.stop_request(lock) then
  conditions.store_tick(keys.tick, tick_record, tick_ttl)
end
return {outcome.was_ours and 'ours' or 'not ours', outcome.is_free and wait_queue.hand_over(keys) or ''}
