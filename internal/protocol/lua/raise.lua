-- Raise the fence to the server's clock, for claims that draw by INCRBY after it.
--
-- KEYS  1 fence; 2 is not used, and makes an endpoint before several shards refuse the script
-- ARGV  1 is not used
-- Reply {seconds, microseconds}: the server's clock
--
-- Invariant: tokens drawn from here on are above the clock as replied.

-- include draw.lua

local time = redis.call('TIME')
draw(KEYS[1], time, 0)
return {time[1], time[2]}
