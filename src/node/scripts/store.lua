-- Follows common.lua in the scripts that store the record of a condition.

-- Stores `text` at `name`, unless that key holds another application's data or a newer record. A record begins with the
-- JSON member `member`, by whose number records are compared.
local function store(name, member, text, life)
  local head = '^{"' .. member .. '":(%d+),'
  local kind, old = read(name, 63)
  local before = tonumber(old:match(head) or '')
  if kind ~= 'none' and not (before and before <= tonumber(text:match(head))) then return end
  redis.call('SET', name, text, 'PX', life)
end
