-- Release any number of locks that have no known waiters. This is the simple case of release.lua.
--
-- KEYS  1 to n the locks, n+1 to 2n their queues
-- ARGV  1 to n the owner values
-- Reply a number: all are released and free
--       else the positions of the locks that were left alone and need release.lua
--
-- Invariant: a key is removed only if it has the owner's value and its queue is empty.

local n = #ARGV
if n == 1 then -- the general path takes a third longer for one lock
  if redis.pcall('GET', KEYS[1]) ~= ARGV[1] or redis.call('EXISTS', KEYS[2]) == 1 then
    return {1}
  end
  return redis.pcall('DEL', KEYS[1]) -- return Redis's refusal unchanged
end
local values = redis.call('MGET', unpack(KEYS, 1, n)) -- false for a key that is not a string
local queues = redis.call('EXISTS', unpack(KEYS, n + 1))
local free, left = {}, {}
for i = 1, n do
  if values[i] == ARGV[i] and (queues == 0 or redis.call('EXISTS', KEYS[n + i]) == 0) then
    free[#free + 1] = KEYS[i]
  else
    left[#left + 1] = i
  end
end
local removed = 0
if #free > 0 then
  removed = redis.pcall('DEL', unpack(free))
end
if #left == 0 or type(removed) == 'table' then
  return removed
end
return left
