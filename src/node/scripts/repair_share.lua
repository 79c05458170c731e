-- Takes the place of repair.lua for a reader, and replies as that does. The value is the reader's WHO.
local ttl, who = ARGV[2], ARGV[3]
local error = write_error()
if error then return error end
-- A node that has missed the end of earlier readers may still have the request to stop them.
if kind ~= 'none' and not (is_shared and #seen < FULL and not facts:find(STOP, 1, true)) then return 'not ours' end
return keep_share(ttl, who) and 'ours' or 'restored'
