-- Takes the place of repair.lua for a reader, and replies as that does. The value is the reader's WHO.
local ttl, who = ARGV[2], ARGV[3]
local error = write_error()
if error then return error end
if kind ~= 'none' and not (is_shared and #seen < FULL) then return 'not ours' end
return keep_share(ttl, who) and 'ours' or 'restored'
