-- This fragment makes a reachable waiter the holder. own, manager, ttl, seq and value identify the waiter, as in
-- handover.lua, and channel is the prefix of the grant channels. It sets time, token and told, which is a table if
-- publishing was forbidden. The count that PUBLISH returns no longer matters at this point.

local time = redis.call('TIME')
local token = draw(KEYS[3], time, 10000)
redis.call('SET', KEYS[1], value, 'PX', ttl)
local told = own or redis.pcall(string.find(channel, '{', 1, true) and 'SPUBLISH' or 'PUBLISH', channel .. manager,
  string.format('%.0f', token) .. ' ' .. time[1] .. ' ' .. time[2] .. ' ' .. seq .. ' ' .. #KEYS[1] .. ' ' .. KEYS[1] .. value)
