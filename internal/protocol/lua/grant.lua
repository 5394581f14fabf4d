-- This fragment makes a reachable waiter the holder. own, manager, ttl, seq and value identify the waiter, as in
-- handover.lua, and channel is the prefix of the grant channels. It sets time, token and told, which is a table if
-- publishing was forbidden. The count that PUBLISH returns no longer matters at this point.
--
-- Numbers are written with %d, which is much faster than Lua's own conversion. It may have only 32 bits, so the token is
-- written in two halves.

local time = redis.call('TIME')
local token = draw(KEYS[3], time, 10000)
redis.call('SET', KEYS[1], value, 'PX', ttl)
local told = own or redis.pcall(string.find(channel, '{', 1, true) and 'SPUBLISH' or 'PUBLISH', channel .. manager,
  string.format('%d%08d ', (token - token % 1e8) / 1e8, token % 1e8) .. time[1] .. ' ' .. time[2] .. ' ' .. seq ..
  string.format(' %d ', #KEYS[1]) .. KEYS[1] .. value)
