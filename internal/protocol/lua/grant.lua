-- This fragment makes a reachable waiter the holder. own, manager, ttl, seq, kind and value identify the waiter, as in
-- handover.lua, and channel is the prefix of the grant channels. It sets time, token and told, which is a table if
-- publishing was forbidden. The count that PUBLISH returns no longer matters at this point.
--
-- It also sets age, that of the restart guard's marker in ms, if the waiter's kind asks for it, the caller has named the
-- marker as its last key, and the marker is valid.
--
-- Numbers are written with %d, which is much faster than Lua's own conversion. It may have only 32 bits, so the token is
-- written in two halves.

local time = redis.call('TIME')
local token = draw(KEYS[3], time, 10000)
redis.call('SET', KEYS[1], value, 'PX', ttl)
local age
if kind == '2x1' and string.find(KEYS[#KEYS], '^redislock:history') then
  -- include marker.lua
  age = readMarker(KEYS[#KEYS], redis.pcall('INFO', 'replication'), time)
end
local told = own or redis.pcall(string.find(channel, '{', 1, true) and 'SPUBLISH' or 'PUBLISH', channel .. manager,
  (age and string.format('aged %.0f ', age) or '') ..
  string.format('%d%08d ', (token - token % 1e8) / 1e8, token % 1e8) .. time[1] .. ' ' .. time[2] .. ' ' .. seq ..
  string.format(' %d ', #KEYS[1]) .. KEYS[1] .. value)
