-- Rings the bells that follow the side keys in KEYS: each is the list on which one waiter blocks. A script cannot ring by
-- itself, since it must be given the names of its keys. With K:wake, then wakes one more waiter, which sees to it that the
-- first comes. In the other order, a first that is stopped would swallow both.
for i = #letters + 2, #KEYS do
  if redis.call('TYPE', KEYS[i]).ok == 'none' then
    redis.call('RPUSH', KEYS[i], '1')
    redis.call('PEXPIRE', KEYS[i], WAKE_LIFE)
  end
end
wake()
return 'yes'
