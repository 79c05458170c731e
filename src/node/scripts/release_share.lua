-- Precedes release.lua for a reader, and replies as that does. A reader that has joined a writer goes on to release.lua.
if is_shared then
  local error = write_error()
  if error then return error end
  local had_one, was_last = drop_share()
  return {had_one and 'ours' or 'not ours', was_last and (first_in_line() or wake()) or ''}
end
