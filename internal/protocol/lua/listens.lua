-- Included by the scripts that may send messages to managers.

-- listens(manager, channel) reports whether a connection is subscribed to the manager's channel.
local function listens(manager, channel)
  local sharded = string.find(channel, '{', 1, true)
  local count = redis.pcall('PUBSUB', sharded and 'SHARDNUMSUB' or 'NUMSUB', channel .. manager)
  return count.err ~= nil or count[2] > 0 -- if asking is forbidden, rely on the message alone
end
