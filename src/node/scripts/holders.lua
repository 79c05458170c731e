-- Replies the tokens of all that hold the lock, if our token is one of them; else ''. Of a share, only its token counts.
return find(token) and (tokens:gsub(':%S*', '')) or ''
