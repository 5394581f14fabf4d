-- Keep the key of a released lock if it has no waiters, so that the manager can give it to its own callers for a few
-- milliseconds (WithLinger).
--
-- KEYS  as for acquire.lua
-- ARGV  1 owner value   2 ttl in ms, from now   3 how many callers may get the lock
-- Reply the last of the tokens drawn, one for each of those callers
--       -1: nothing was changed, as there is a waiter, or tokens would be ahead of the clock
--       -2: not the holder (any more)
--
-- Invariants: tokens are drawn only while the key has the owner value, so they are above those of all earlier holders
-- and below those of all later ones. The fence gets no further ahead of the clock than the 10 ms at which a lost
-- fence restarts (draw.lua). A lease is never shortened.

local holder = redis.pcall('GET', KEYS[1])
if holder ~= ARGV[1] then
  if type(holder) == 'table' and not string.find(holder.err, 'WRONGTYPE', 1, true) then
    return holder
  end
  -- include replica.lua
  return refusal or -2
end
local time = redis.call('TIME')
local most = time[1] * 1000000 + time[2] + 10000 - ARGV[3]
local function hasRoom(key)
  local fence = tonumber(redis.pcall('GET', key) or 0) or 0
  return fence <= most and fence >= most / 2 -- otherwise it was lost
end
if redis.call('EXISTS', KEYS[2]) == 1 or not hasRoom(KEYS[3]) or KEYS[7] == 'redislock:fence' and not hasRoom(KEYS[7]) then
  return -1
end

-- include draw.lua

if redis.call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then
  redis.call('PEXPIRE', KEYS[1], ARGV[2])
end
local last = draw(KEYS[3], time, 10000, tonumber(ARGV[3]))
redis.call('PEXPIRE', KEYS[3], '86400000') -- the fence may stay ahead of the clock, and then draw sets no TTL
return last
