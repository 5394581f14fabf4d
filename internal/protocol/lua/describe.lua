-- Write a holder's description of itself.
--
-- KEYS  1 lock, 2 the holder's description, 3 sharers, 4 record
-- ARGV  1 owner value   2 its id, which may be shown   3 the holder's member of KEYS[3]; '' if it is exclusive
--       4 for how long it has held the lock, in ms   5 by how many ms the description outlasts the lease
--       6 the rest of the description   7 and on, if the record is to be written too: its fields, each before its value
-- Reply 1: written; 2: written, but hashes are forbidden; 0: the caller is not a holder
--
-- The description is a string, "id since rest", so that it needs no more permissions than a lock does. The record is
-- where ring.lua looks for the note of an exclusive holder. It expires with the lease.
--
-- Invariant: only a holder writes either, atomically with the check of its owner value.

if ARGV[3] == '' then
  if redis.call('GET', KEYS[1]) ~= ARGV[1] then
    return 0
  end
elseif not redis.call('ZSCORE', KEYS[3], ARGV[3]) then
  return 0
end
-- include clock.lua
local began, lease = since(ARGV[4]), redis.call('PTTL', KEYS[1])
lease = lease > 0 and lease or 60000
redis.call('SET', KEYS[2], ARGV[2] .. ' ' .. began .. ' ' .. ARGV[6], 'PX', string.format('%.0f', lease + ARGV[5]))
if not ARGV[7] then
  return 1
end
local id = redis.pcall('HGET', KEYS[4], 'id')
if type(id) == 'table' then
  return 2
end
if id ~= ARGV[2] then
  redis.call('DEL', KEYS[4]) -- an earlier holder's
end
if type(redis.pcall('HSET', KEYS[4], 'id', ARGV[2], 'since', began, unpack(ARGV, 7))) == 'table' then
  return 2
end
redis.call('PEXPIRE', KEYS[4], string.format('%.0f', lease))
return 1
