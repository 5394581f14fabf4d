-- Shared by the scripts that tell a caller that it does not hold the key, without having written anything.
--
-- If this server is a replica, refusal is its error, for the script to return; otherwise it is nil. A replica's data
-- may be stale, or belong to a history that was lost.

local refusal = redis.pcall('ZREM', KEYS[1], '') -- changes nothing, whatever the key is
if type(refusal) ~= 'table' or not string.find(refusal.err, 'READONLY', 1, true) then
  refusal = nil
end
