-- Shared by the scripts that draw tokens.
--
-- draw(fence, time, lag, count) draws the next fencing tokens, and returns the last.
--   fence    the key of the last token drawn
--   time     reply of TIME
--   lag      how far the token may be behind the server's clock, in us
--   count    how many; nil for one
--
-- Invariant: a token is greater than the previous one, and at most slightly below the clock, so tokens rise even if the
-- fence itself was lost. Tokens may be up to 10 ms ahead of the clock (linger.lua), so that is where a lost fence
-- restarts. The token is a Lua number: tostring would round it, and Redis is slow to convert numbers that are passed as
-- arguments.
--
-- If KEYS[7] is the fence of plain clients, the tokens are above both fences, and both are raised: see queue/mixed_clients.go.

local function draw(fence, time, lag, count)
  local now = time[1] * 1000000 + time[2]
  local token = redis.pcall('INCR', fence)
  if type(token) ~= 'number' or token < now - lag then
    token = (type(token) ~= 'number' or token < now / 2) and now + 10000 or now
    redis.call('SET', fence, string.format('%.0f', token), 'PX', '86400000') -- a day
  end
  if count and count > 1 then
    token = redis.call('INCRBY', fence, count - 1)
  end
  if KEYS[7] == 'redislock:fence' then
    local other = tonumber(redis.pcall('GET', KEYS[7]) or 0) or 0
    token = math.max(token, (other < now / 2 and now + 10000 or other) + (count or 1))
    redis.call('SET', fence, string.format('%.0f', token), 'PX', '86400000')
    redis.call('SET', KEYS[7], string.format('%.0f', token), 'PX', '86400000')
  end
  return token
end
