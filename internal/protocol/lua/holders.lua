-- Return the owner values of a lock's holders, for a caller that is about to take the lock from one of them.
--
-- KEYS  1 lock, 2 sharers
-- Reply {value, sharers}: the value of the key, '' if it is free, and the members of the set of sharers
--
-- A replica refuses the script, as it may not have the holder yet.
--
-- Invariant: changes nothing.

-- include replica.lua
return refusal or {redis.call('GET', KEYS[1]) or '', redis.call('ZRANGE', KEYS[2], 0, -1)}
