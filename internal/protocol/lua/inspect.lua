-- Report the state of a lock.
--
-- KEYS  1 lock, 2 queue, 3 the holder's record, 4 sharers: see sharing.lua, 5 the description of an exclusive holder
-- ARGV  1 'queue' to list the waiters, else ''
-- Reply {seconds, microseconds, held, holder, lease, waiting, queue, record, sharers, description}:
--       the server's clock, or 0; held is 1 if the key is there, and `holder` its value, ''
--       if it is not a string; `lease` is the time left in ms (-1: none set);
--       `waiting` is the number of waiters, `queue` has member and score of the
--       first 100 of them, `record` each field and its value, and `sharers` member and
--       score of the phase's own entries and of the first 100 sharers whose leases run
--
-- The record and the description may be an earlier holder's: each counts only if its id is that of the value.
--
-- Invariant: changes nothing.

-- include clock.lua

local time = clock(0)
local holder = redis.pcall('GET', KEYS[1])
if type(holder) == 'table' then
  if not string.find(holder.err, 'WRONGTYPE', 1, true) then
    return holder -- return Redis's refusal unchanged
  end
  holder = ''
end

-- ask(command, …) returns nothing where the key is of another type, or forbidden.
local function ask(...)
  local reply = redis.pcall(...)
  return not (type(reply) == 'table' and reply.err) and reply or nil
end

-- Except for the record, the permissions needed to take a lock are enough. So the waiters are counted without ZCARD.
local queue = ask('ZRANGE', KEYS[2], 0, 99, 'WITHSCORES') or {}
local waiting = #queue / 2
if waiting == 100 then
  waiting = (ask('ZRANK', KEYS[2], ask('ZRANGE', KEYS[2], -1, -1)[1]) or 99) + 1
end

-- byScore returns sharers with their scores. Redis 6.0 has only the second form.
local function byScore(first, last, ...)
  return ask('ZRANGE', KEYS[4], first, last, 'BYSCORE', 'WITHSCORES', ...) or ask('ZRANGEBYSCORE', KEYS[4], first, last, 'WITHSCORES', ...) or {}
end
local sharers = holder and string.byte(holder, 2) == 46 and byScore('-inf', 0) or {}
if #sharers > 0 then -- any number of sharers whose leases have ended may still be in the set
  local now = string.format('(%.0f', time[1] * 1000 + math.floor(time[2] / 1000))
  for _, field in ipairs(byScore(now, '+inf', 'LIMIT', 0, 100)) do
    sharers[#sharers + 1] = field
  end
end
return {
  time[1], time[2], holder and 1 or 0, holder or '', redis.call('PTTL', KEYS[1]), waiting,
  ARGV[1] == 'queue' and queue or {},
  redis.call('EXISTS', KEYS[3]) == 1 and ask('HGETALL', KEYS[3]) or {},
  sharers, holder and ask('GET', KEYS[5]) or '',
}
