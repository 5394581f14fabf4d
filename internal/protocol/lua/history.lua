-- Find out for how long this server has forgotten nothing (WithRestartGuard).
--
-- KEYS  1 the marker   2 a key that never exists. In a cluster it has the marker's slot, so the script is refused while
--       that slot migrates. Otherwise it has another slot, so an endpoint before several shards refuses the script
--       3 a key that expires with the longest pause of any caller, so that others can see the pause
-- ARGV  1 the guard's maxTTL in ms
-- Reply {seconds, microseconds, age, started}: the server's clock, the marker's age in ms, and 1 if it is new
--
-- The marker holds the server's replication id, and the time at which it was first seen with that id. A restart and a
-- promotion change the id, a flush removes the marker, and a migration brings it to a server with another id.
--
-- Invariant: no restart, flush or failover has happened within the age. Running it again changes nothing.

local marker, absent = KEYS[1], KEYS[2]

-- A read-only replica refuses this write. A full server allows it, and then all later writes of the script.
local removed = redis.pcall('DEL', absent)
if type(removed) == 'table' then
  return removed
end

local info = redis.call('INFO', 'replication')
local id = string.match(info, 'master_replid:(%x+)')
if not id or not string.find(info, 'role:master', 1, true) then
  return {err = 'ERR INFO replication does not show a master with a replication id'}
end

local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local stored = redis.pcall('GET', marker)
local storedID, since = string.match(type(stored) == 'string' and stored or '', '^(%x+) (%d+)$')
local age, started = 0, 1
if storedID == id and tonumber(since) <= now then
  age, started = now - tonumber(since), 0
else
  redis.call('SET', marker, id .. string.format(' %.0f', now))
end
local left = ARGV[1] - age
if left > 0 and redis.call('PTTL', KEYS[3]) < left then
  redis.call('SET', KEYS[3], '', 'PX', string.format('%.0f', left))
end
return {time[1], time[2], age, started}
