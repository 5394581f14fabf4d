-- Let several callers of one manager join a line, one behind the other. They want the key exclusively, with the same
-- ttl, and none has asked for a place before. The result is that of one call of acquire.lua for each, but usually only
-- the first takes that much work.
--
-- KEYS  as for acquire.lua
-- ARGV  1 ttl in ms   2 manager id   3 channel prefix
--       4 the member of a waiter that called before them and whose join is not answered yet, or ''
--       5 the last holder that they have seen, as for acquire.lua
--       6 and on: the owner value and the seq of each caller; then their kind, unless it is 1x1
-- Reply the replies of acquire.lua to the first callers. If there are fewer replies than callers, the last one is a
--       number or a text, and each remaining caller has the place that is one more than that of the caller before it.
--       An error of acquire.lua is the reply to all.
--
-- Invariant: running it again, or after calls of acquire.lua for the same callers, changes no more than those calls would.

local memberKind = #ARGV % 2 == 0 and table.remove(ARGV) or '1x1'

local function acquire(ARGV)
  -- include acquire.lua
end

-- follow adds the callers from ARGV[from] on behind the last place of the line. It reports whether they were all new.
local function follow(from, place)
  local holder, prefix, entries = redis.call('GET', KEYS[1]), ARGV[2] .. ':' .. ARGV[1] .. ':', {}
  for i = from, #ARGV, 2 do
    if ARGV[i] == holder then
      return false
    end
    place = place + 1
    entries[i - from + 1] = string.format('%d%08d', (place - place % 1e8) / 1e8, place % 1e8) -- see grant.lua
    entries[i - from + 2] = prefix .. ARGV[i + 1] .. ':' .. memberKind .. ':' .. ARGV[i]
  end
  return redis.call('ZADD', KEYS[2], 'NX', unpack(entries)) == #entries / 2
end

local replies, walked = {}, nil
for i = 6, #ARGV, 2 do
  local ahead = i == 6 and ARGV[4] or nil
  local reply = acquire({ARGV[i], ARGV[1], 'join', ARGV[2], ARGV[3], ARGV[i + 1], '', '', memberKind, ahead, ARGV[5], walked})
  if type(reply) == 'table' and reply.err then
    return reply
  end
  replies[#replies + 1] = reply
  walked = type(reply) == 'table' and reply[4] == 0 and reply[5] == '' or nil
  local last = type(reply) == 'number' and math.abs(reply) or type(reply) == 'string' and tonumber(string.match(reply, '^%d+'))
  if last and i + 2 < #ARGV and follow(i + 2, last) then
    break
  end
end
return replies
