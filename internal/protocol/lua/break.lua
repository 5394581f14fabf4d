-- Take a lock away from a holder, and notify that holder. It serves Break and ReleaseValue.
--
-- KEYS  as for acquire.lua, followed by the holder's description, the leader record, and the record of the last holder broken by this script
-- ARGV  1 owner value   2 placeholder value that keeps the key taken until the handover;
--         '' to delete the key, in a quorum
--       3 grace period for which the holder is left alone, in ms
--       4 how long the key stays taken after the grace period if nobody hands it over, in ms
--       5 channel prefix of the waiters
--       6 the kind, if the holder shares the key (see sharing.lua); else ''
--       7 id of the owner value, as in the record
--       8 channel of the holder's manager, '' if the value names none   9 the message for the holder
--       only for ReleaseValue: 10 channel of the holders with chosen values   11 the message for them
-- Reply the time left in ms until the handover is due, or -2: not a holder (any more)
--
-- A replica refuses the script, even if its copy of the key has another value.
--
-- Invariants: only the named value is replaced, so no successor loses anything. No extension or release that the holder
-- sent earlier matches the new value. Waiters look at the line at the end of the lease that they know of, so they are
-- notified if the key will be free sooner. Running it again changes nothing.

-- include draw.lua
-- include sharing.lua

local holder = redis.pcall('GET', KEYS[1])
if type(holder) == 'table' and not string.find(holder.err, 'WRONGTYPE', 1, true) then
  return holder
end

-- leaseOf returns the remaining lease of the holder with that value, in ms, or nil if there is no such holder.
local function leaseOf(value)
  if ARGV[6] ~= '' then
    return sharers.leaseOf(ARGV[6], value)
  end
  return holder == value and redis.call('PTTL', KEYS[1]) or nil
end

if ARGV[6] ~= '' then
  sharing(redis.call('TIME')).settle(holder)
end
local lease = leaseOf(ARGV[1])
if lease and ARGV[10] and string.find(ARGV[1], '^[SP]%.') and redis.call('ZSCORE', KEYS[6], ARGV[1]) then
  lease = nil -- the id of a phase names no holder, unlike a chosen value that looks like one
end
if not lease then
  local stays = ARGV[2] ~= '' and leaseOf(ARGV[2])
  if stays then
    return math.max(stays - ARGV[4], 0)
  end
  -- include replica.lua
  -- An earlier copy of a Break may have run, and the key was handed on. ReleaseValue has not just seen the holder.
  return refusal or not ARGV[10] and redis.call('GET', KEYS[#KEYS]) == ARGV[9] and 0 or -2
end

-- include full.lua
local grace, about = ARGV[3], KEYS[#KEYS - 1]
local described = redis.call('EXISTS', about) == 1 -- a user without leaders may lack the rights for hashes
local stays = grace + ARGV[4]
if ARGV[6] ~= '' then
  sharers.leave(ARGV[6], ARGV[1])
  sharers.admit(ARGV[6], ARGV[2], stays)
elseif ARGV[2] ~= '' then
  redis.call('SET', KEYS[1], ARGV[2], 'PX', string.format('%.0f', stays))
else
  redis.call('DEL', KEYS[1])
  redis.pcall('PUBLISH', 'redislock:freed:' .. KEYS[1], holder) -- as retract.lua does
end
local record, notices, message = KEYS[#KEYS], ARGV[8], ARGV[9]
do
  -- ReleaseValue is how some programs end every lock, so what it leaves must not last as long as the lease. A holder
  -- that has detached its lock does not erase its description.
  local lease = ARGV[10] and math.min(lease, 60000) or lease
  -- include broken.lua
  if ARGV[10] and string.match(redis.call('GET', KEYS[#KEYS - 2]) or '', '^%x+') == ARGV[7] then
    redis.call('PEXPIRE', KEYS[#KEYS - 2], '1000')
    if described and redis.pcall('HGET', about, 'id') == ARGV[7] then
      redis.call('PEXPIRE', about, '1000')
    end
  end
end
if ARGV[10] then
  redis.pcall('PUBLISH', ARGV[10], ARGV[11])
end
if described then
  redis.pcall('PUBLISH', about, ARGV[7]) -- as proclaim.lua does, for those who follow the leader
end
if lease < 0 or lease > stays then
  -- include hurry.lua
end
return tonumber(grace)
