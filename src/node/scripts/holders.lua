-- Replies the tokens of all that hold the lock, if our token is one of them; else ''.
return find(token) and tokens or ''
