-- Ends acquire.lua for a reader: takes a share of the absent or shared key. Replies as take.lua does.
local error = write_error()
if error then return error end
-- A reader gets no fencing token, but listings find a lock by its side keys.
local last = at.f and last_fencing()
if last then redis.call('SET', at.f, digits(math.max(last, select(2, clock()))), 'PX', FENCE_LIFE) end
keep_share(ttl, reader)
return {'taken', '', '', ''}
