-- Tell a holder that has heard nothing for a while whether it has missed the loss of its lock.
--
-- KEYS  1 lock, 2 sharers, 3 record of the last holder broken by break.lua
-- ARGV  1 owner value   2 member of the sharers, if the caller shares the key; else ''
-- Reply 1: the caller holds the lock
--       0, or the record if there is one: the caller does not hold it (any more)
--
-- A replica refuses the script, even if its copy of the key has another value.
--
-- Invariant: changes nothing.

local holder = redis.call('GET', KEYS[1])
if holder and ARGV[2] ~= '' then -- see sharing.lua
  holder = redis.call('ZSCORE', KEYS[2], holder) and redis.call('ZSCORE', KEYS[2], ARGV[2]) and ARGV[1]
end
if holder == ARGV[1] then
  return 1
end
-- include replica.lua
return refusal or redis.call('GET', KEYS[3]) or 0
