-- Release a lock at one node of a quorum. A node has no queue, so nothing is handed over: the release is announced.
--
-- KEYS  1 lock
-- ARGV  1 owner value
--       2 'foreign' if the value in the key may be another holder's by now; else nothing
-- Reply as of release.lua: 0 not the holder; 1 released; 4 foreign, and the key has the owner value
--
-- Invariants: only the owner's own value is ever removed. Running it again is harmless.

local holder = redis.pcall('GET', KEYS[1])
if holder == ARGV[1] then
  if ARGV[2] == 'foreign' then
    return 4
  end
  redis.call('DEL', KEYS[1])
  redis.pcall('PUBLISH', 'redislock:freed:' .. KEYS[1], holder)
  return 1
end
if type(holder) == 'table' and not string.find(holder.err, 'WRONGTYPE', 1, true) then
  return holder
end
-- include replica.lua
return refusal or 0
