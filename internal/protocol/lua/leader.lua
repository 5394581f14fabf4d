-- Return the holder of the lock and the leader record.
--
-- KEYS  1 lock, 2 record
-- ARGV  fields of the record
-- Reply nil: nobody holds the lock
--       {owner value, lease, …}: the lease in ms, -1 if it has no end, and the fields, nil
--       for those that are not there
--
-- The record may be an earlier leader's: it counts only if its id is that of the owner value.

local value = redis.call('GET', KEYS[1])
if not value then
  return false
end
return {value, redis.call('PTTL', KEYS[1]), unpack(redis.call('HMGET', KEYS[2], unpack(ARGV)))}
