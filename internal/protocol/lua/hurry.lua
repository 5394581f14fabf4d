-- Shared by the scripts that free the key sooner than its waiters expect. It sends "look key" to the managers of the
-- first 100 waiters, and defines waiters, told and publish.
--
-- KEYS  1 lock, 2 queue
-- ARGV  5 channel prefix

local waiters = redis.pcall('ZRANGE', KEYS[2], 0, 99)
local told = {}
local publish = string.find(ARGV[5], '{', 1, true) and 'SPUBLISH' or 'PUBLISH'
for i = 1, #waiters do -- a key of the wrong type has no waiters
  local manager = string.match(waiters[i], '^([^:]*):')
  if manager and not told[manager] then
    told[manager] = true
    redis.pcall(publish, ARGV[5] .. manager, 'look ' .. KEYS[1])
  end
end
