-- Set the number of permits of a semaphore, overriding the limit that its callers name.
--
-- KEYS  as for acquire.lua
-- ARGV  1 the number; 0 to use the callers' limit again   2 channel prefix
-- Reply 1
--
-- Invariant: no holder loses a permit. No waiter is admitted until enough permits have been released.

-- include draw.lua
-- include sharing.lua

local holder = redis.call('GET', KEYS[1])
sharing(redis.call('TIME'))
if ARGV[1] == '0' then
  redis.call('ZREM', KEYS[6], 'limit')
  redis.call('PEXPIRE', KEYS[6], string.format('%.0f', math.max(redis.call('PTTL', KEYS[1]), 0) + 60000))
else
  redis.call('ZADD', KEYS[6], -ARGV[1], 'limit')
  redis.call('PEXPIRE', KEYS[6], '3153600000000') -- 100 years
end
sharers.settle(holder)
sharers.serve(ARGV[2])
return 1
