-- Shared by the scripts that add waiters to a line. It keeps the queue alive and defines shortest, the shortest TTL
-- among the waiters. It uses lease, the key's remaining lease, and first, which is true if the queue was empty before.
--
-- Waiters look at the line at least once per lease, so the queue has to outlive the lease. It expires once they are all
-- gone.
local keep = math.min(math.max(lease, 0), 4e12) + 60000
local shortest = redis.call('GET', KEYS[4])
local shorter = not shortest or tonumber(ARGV[2]) < tonumber(shortest)
if shorter then
  shortest = ARGV[2]
end
if shorter or first or redis.call('PTTL', KEYS[2]) < keep - 20000 then
  redis.call('SET', KEYS[4], shortest, 'PX', string.format('%.0f', keep))
  redis.call('PEXPIRE', KEYS[2], string.format('%.0f', keep))
end
