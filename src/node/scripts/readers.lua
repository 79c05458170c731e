-- The shares of a lock that runs hold together (--shared). Follows common.lua in the scripts of a reader.
--
-- The tokens of such a lock are a fixed first one, then "TOKEN:DUE:WHO" for each reader; DUE is when its share lapses, in
-- ms. So shown() is the same on all nodes, and find() never matches a reader. The key lives until the latest DUE.
local NO_TOKEN = '00000000-0000-0000-0000-000000000000'
local SHARED_FACTS = '","shared":true,"holder":"several runs","program":"--shared"}'

-- Returns the time, the shares of the others that have not lapsed, the latest of their DUEs, and our DUE and WHO.
local function shares()
  local now = clock()
  local kept, latest, ours, our_name = {NO_TOKEN}, now, nil, nil
  for share, one, due, who in (is_shared and tokens or ''):gmatch('(([%x-]+):(%d+):(%S*))') do
    due = tonumber(due)
    if due > now and one == token then
      ours, our_name = due, who
    elseif due > now then
      kept[#kept + 1], latest = share, math.max(latest, due)
    end
  end
  return now, kept, latest, ours, our_name
end

local function store_shares(now, kept, latest)
  redis.call('SET', K, '{"token":"' .. table.concat(kept, ' ') .. (is_shared and facts or SHARED_FACTS), 'PX', digits(latest - now))
end

-- Lets our share last for `ttl` ms at least, and returns whether we had one. Takes a new one only if `who` is given.
-- The key must be absent or shared.
local function keep_share(ttl, who)
  local now, kept, latest, ours, our_name = shares()
  if not ours and not who then return false end
  local due = math.max(ours or 0, now + tonumber(ttl))
  kept[#kept + 1] = token .. ':' .. digits(due) .. ':' .. (our_name or who)
  store_shares(now, kept, math.max(latest, due))
  return ours ~= nil
end

-- Gives our share back. Returns whether we had one, and whether it was the last.
local function drop_share()
  local now, kept, latest, ours = shares()
  if not ours then return false end
  if #kept > 1 then store_shares(now, kept, latest) else redis.call('DEL', K) end
  return true, #kept == 1
end
