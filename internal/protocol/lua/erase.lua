-- Remove what describe.lua has written for a hold that has ended.
--
-- KEYS  1 lock, by which a proxy chooses the server, 2 the holder's description, 3 record, if that was written too
-- ARGV  1 the id of the owner value
-- Reply 0
--
-- Invariant: what a later holder has written stays.

if string.match(redis.call('GET', KEYS[2]) or '', '^%x+') == ARGV[1] then
  redis.call('DEL', KEYS[2])
end
if KEYS[3] and redis.pcall('HGET', KEYS[3], 'id') == ARGV[1] then
  redis.call('DEL', KEYS[3])
end
return 0
