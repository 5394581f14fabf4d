-- Change the mode of a held lock: from a writer's to a reader's, which other readers may join, or back if there is no
-- other reader.
--
-- KEYS  as for acquire.lua
-- ARGV  1 owner value   2 its kind, '' if it is exclusive: see sharing.lua
--       3 the owner value from now on   4 its kind   5 channel prefix
--       6 'again' if an earlier copy of this request was not answered; else ''
--       7 ttl in ms, from now, to which the conversion extends the lease; 0 for none
-- Reply {1, seconds, microseconds, token, lease}: done
--       0: others hold the key as well
--       2: likewise, and the caller is a reader under the new owner value
--       -2: not the holder (any more)
--
-- Invariants: an owner value stands for one hold in one mode, so no earlier request matches the converted lock. Nobody
-- else has the key in between, and the lease is not shortened. Running it again changes nothing but token and lease. A
-- refusal is final: if an earlier copy may still arrive, the reader gets the new value all the same, so that copy
-- matches nothing.

-- include draw.lua
-- include sharing.lua
-- include replica.lua
if refusal then
  return refusal
end

local time = redis.call('TIME')
local holder = redis.call('GET', KEYS[1])
sharing(time).settle(holder)

if ARGV[4] ~= '' then
  sharers.prolong(ARGV[4], ARGV[3], tonumber(ARGV[7])) -- if an earlier copy has converted it
  local reply = sharers.held(ARGV[4], ARGV[3], 0)
  if not reply and holder == ARGV[1] then
    local lease = redis.call('PTTL', KEYS[1])
    if lease < 0 then
      lease = 3153600000000 -- somebody has removed the TTL: use 100 years
    end
    lease = math.max(lease, 1, tonumber(ARGV[7]))
    sharers.settle(nil) -- the writer gives the key up, and becomes its first sharer
    sharers.admit(ARGV[4], ARGV[3], lease)
    sharers.serve(ARGV[5])
    reply = sharers.held(ARGV[4], ARGV[3], 0)
  end
  return reply or -2
end

if holder ~= ARGV[3] then
  local reply = sharers.held(ARGV[2], ARGV[1], 0)
  if not reply then
    return sharers.held(ARGV[2], ARGV[3], 0) and 2 or -2
  end
  if not sharers.alone() then
    if ARGV[6] ~= 'again' then
      return 0
    end
    sharers.admit(ARGV[2], ARGV[3], reply[5])
    sharers.leave(ARGV[2], ARGV[1])
    return 2
  end
  redis.call('SET', KEYS[1], ARGV[3], 'PX', string.format('%.0f', math.max(reply[5], 1, tonumber(ARGV[7]))))
  sharers.forget()
elseif ARGV[7] ~= '0' and redis.call('PTTL', KEYS[1]) < tonumber(ARGV[7]) then
  redis.call('PEXPIRE', KEYS[1], ARGV[7])
end
return {1, time[1], time[2], draw(KEYS[3], time, 10000), redis.call('PTTL', KEYS[1])}
