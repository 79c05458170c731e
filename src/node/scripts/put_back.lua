-- Puts back another application's element that a waiter popped from K:wake. KEYS[2] the list; ARGV[1] the element.
-- Falls back to RPUSH if LPUSH is denied: the rights that 4078385 documents lack it.
if type(redis.pcall('LPUSH', KEYS[2], ARGV[1])) ~= 'number' then redis.call('RPUSH', KEYS[2], ARGV[1]) end
