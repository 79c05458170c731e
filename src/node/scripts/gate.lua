-- Precedes acquire.lua for an attempt without a ticket, and keeps it out while others stand in line.

-- Returns whether the attempt must stay behind others, and its place: {'outside'} of a line, or {'no line'}.
-- `turn` is 'new', or 'last' for -n and the end of --wait. The last attempt takes a free lock out of turn, but it neither
-- joins readers past a waiter nor passes a pause, whose ticket is all zeros.
local function stand(turn)
  local is_behind = has_line()
  if is_behind and turn == 'last' then
    local first, due = first_in_line()
    is_behind = first and (kind ~= 'none' or tonumber(first) == 0) and tonumber(due) > clock()
  end
  return is_behind, {is_behind and 'outside' or 'no line'}
end
