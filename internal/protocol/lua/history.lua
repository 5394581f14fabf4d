-- Find out for how long this server has forgotten nothing (WithRestartGuard).
--
-- KEYS  1 the marker   2 a key that never exists. In a cluster it has the marker's slot, so the script is refused while
--       that slot migrates. Otherwise it has another slot, so an endpoint before several shards refuses the script
--       3 a key that expires with the longest pause of any caller, so that others can see the pause
-- ARGV  1 the guard's maxTTL in ms
-- Reply {seconds, microseconds, age, started}: the server's clock, the marker's age in ms, and 1 if it is new
--
-- Invariant: running it again changes nothing.

-- include marker.lua

local marker, absent = KEYS[1], KEYS[2]

-- A read-only replica refuses this write. A full server allows it, and then all later writes of the script.
local removed = redis.pcall('DEL', absent)
if type(removed) == 'table' then
  return removed
end

local info = redis.call('INFO', 'replication')
local time = redis.call('TIME')
local age, replacement = readMarker(marker, info, time)
if replacement then
  redis.call('SET', marker, replacement)
  age = 0
elseif not age then
  return {err = 'ERR INFO replication does not show a master with a replication id'}
end
local left = ARGV[1] - age
if left > 0 and redis.call('PTTL', KEYS[3]) < left then
  redis.call('SET', KEYS[3], '', 'PX', string.format('%.0f', left))
end
return {time[1], time[2], age, replacement and 1 or 0}
