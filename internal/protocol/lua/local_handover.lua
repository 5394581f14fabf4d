-- Keep a lock that a manager passes from one of its callers to the next, and take the next waiters out of the line, or
-- put them back.
--
-- KEYS  as for acquire.lua
-- ARGV  1 owner value   2 ttl in ms, from now
--       3 the last moment at which the line may be changed, in us of the server's clock
--       4 'next'; 5 and on: the manager's queue members, in the order that it expects
--         'back'; 5 and on: pairs of a former score and its member
-- Reply {lease, taken, token, moved}: the time left in ms, how many of the members were consecutive at the
--       front of the line, the last of the tokens drawn, one for each of them, and 1 if members were put back with
--       other scores
--       -2: not the holder (any more)
--       {-3, seconds, us}: by this time of the server's clock the request came too late, and changed nothing
--
-- Invariants: a waiter that is taken out of the line gets the key, or its old place back, before any waiter in the line
-- gets the key. A request that arrives after the manager has stopped waiting for it changes nothing. Tokens are drawn
-- only while the key has the owner value, so they are above those of all earlier holders and below those of all later
-- ones. A lease is never shortened.

if redis.call('GET', KEYS[1]) ~= ARGV[1] then
  -- include replica.lua
  return refusal or -2
end
local time = ARGV[5] and redis.call('TIME')
if time and time[1] * 1000000 + time[2] > tonumber(ARGV[3]) then
  return {-3, time[1], time[2]}
end

-- include draw.lua

local lease = redis.call('PTTL', KEYS[1])
if lease < tonumber(ARGV[2]) then
  redis.call('PEXPIRE', KEYS[1], ARGV[2])
  lease = tonumber(ARGV[2])
end
if ARGV[4] == 'back' then
  -- include full.lua
  local line, now = redis.call('ZRANGE', KEYS[2], 0, 0, 'WITHSCORES'), time[1] * 1000000 + time[2]
  local moved = line[2] and tonumber(line[2]) <= now and tonumber(ARGV[#ARGV - 1]) > now
  if moved then
    -- The clock was set back, or is another server's. Waiters that joined by this clock still came later.
    local first = tonumber(line[2])
    for i = #ARGV - 1, 5, -2 do
      first = math.min(first - 1, tonumber(ARGV[i]))
      ARGV[i] = string.format('%.0f', first)
    end
  end
  redis.call('ZADD', KEYS[2], 'NX', unpack(ARGV, 5))
  local first = true -- they may have been the only waiters
  -- include keep.lua
  return {lease, 0, 0, moved and 1 or 0}
end
local taken, token = 0, 0
if time then
  local line = redis.call('ZRANGE', KEYS[2], 0, #ARGV - 5)
  while line[taken + 1] and line[taken + 1] == ARGV[taken + 5] do
    taken = taken + 1
  end
end
if taken > 0 then
  redis.call('ZPOPMIN', KEYS[2], taken)
  token = draw(KEYS[3], time, 10000, taken)
end
return {lease, taken, token, 0}
