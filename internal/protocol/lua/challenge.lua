-- Included by acquire.lua when a lease has run out, or a challenge is open. A process that has vanished or is frozen
-- stays subscribed, and each of its waiters would be granted a whole lease. So a manager that may be such a process is
-- challenged first: it is granted a short lease that none of its waiters has asked for. A live manager of any version
-- releases such a grant at once, and that release hands over as usual.
--
-- It uses time, challenged, limit and taken, and keeps holder up to date. While a challenge is open, it sets due to the
-- ms that are left to answer it.
--
-- Invariants: a challenge takes only a key or permits that are free, and no caller is told of it. A waiter leaves the
-- queue here only if its manager has not answered in time, and keeps its score.

-- include tell.lua

local self, channel, lastSeen, prefix = ARGV[4], ARGV[5], ARGV[11] or '', 'redislock:challenge:'

-- The key outlasts a challenge by this many ms, so that the next check finds out who has not answered.
local overtime = 1000

-- Beside holders of permits, a challenge is a sharer that takes more permits than there are, so that no script of any
-- version admits a waiter while it is open.
local excess = limit and '1p' .. limit + 1 .. '/' .. limit

-- suspect(lapsed) returns the manager to challenge, if any, and whether its waiter is the next in line. That is the
-- first other manager that is a key of lapsed, or else the manager of the next waiter.
local function suspect(lapsed)
  local seen, head = {}, nil
  for _, member in ipairs(redis.pcall('ZRANGE', KEYS[2], 0, longestWalk - 1)) do -- a key of the wrong type has no waiters
    local manager = string.match(member, '^[^:]*')
    if not seen[manager] and parseMember(member) then
      seen[manager] = true
      if (lapsed[manager] or not head) and (manager == self or listens(manager, channel)) then
        head = head or manager
        if lapsed[manager] and manager ~= self then
          return manager, manager == head
        end
      end
    end
  end
  return head ~= self and head, true
end

-- open challenges a manager for so many ms. The message is a grant to the lock number 0, which no lock has.
local function open(manager, ms)
  local value, grant = prefix .. manager, '1 ' .. time[1] .. ' ' .. time[2] .. ' '
  if limit then
    sharers.admit(excess, value, ms)
    publish(manager, channel, 'share ' .. grant .. #KEYS[1] .. ' ' .. KEYS[1] .. ' 0 ' .. limit + 1 .. ' ' .. value)
  else
    redis.call('SET', KEYS[1], value, 'PX', string.format('%d', ms + overtime))
    publish(manager, channel, grant .. '0 ' .. #KEYS[1] .. ' ' .. KEYS[1] .. value)
    holder = value
  end
  due = ms
end

-- dismiss skips a manager's waiters, wherever they stand among the first 10,000. It rejoins with them if it wakes up.
local function dismiss(manager)
  local line, its = redis.pcall('ZRANGE', KEYS[2], 0, 9999, 'WITHSCORES'), {}
  for i = 1, #line, 2 do
    if string.match(line[i], '^[^:]*') == manager then
      its[#its + 1] = line[i + 1]
      its[#its + 1] = line[i]
    end
  end
  if #its > 0 then
    prune(its)
    publish(manager, channel, 'look ' .. KEYS[1])
  end
end

local left = challenged and redis.call('PTTL', KEYS[1]) - overtime
if challenged == self then -- its own check answers too, as the message may be lost (G5)
  holder = nil
elseif challenged and left > 0 then
  due = left
elseif limit and taken > limit then -- a challenge is open, or the limit was lowered
  if sharers.leave(excess, prefix .. self) then
    holder = sharers.phase()
  else
    due = sharers.soonest()
  end
else
  holder = limit and holder
  local expired, lapsed, silent = {}, {[lastSeen] = true}, challenged
  local settled = sharers and sharers.lapsed
  for _, sharer in ipairs(settled or redis.pcall('ZRANGE', KEYS[6], 0, 99)) do -- their set outlives the key
    local value = string.match(sharer, '^%d+:(.*)')
    if value then
      expired[#expired + 1], lapsed[string.match(value, '^[^.]*')] = sharer, true
      silent = silent or settled and string.match(value, '^' .. prefix .. '(.+)')
    end
  end
  if not settled then
    remove(KEYS[6], expired)
  end
  if silent then
    dismiss(silent)
    lapsed = {} -- a live waiter at the front has waited long enough (G5)
  end
  -- A challenge that expires while nobody checks the queue leaves no trace. Callers that come and go, or that check
  -- too late, would repeat it for ever. So it takes a caller that has waited behind a real holder, or
  -- expired sharers, which are found only once.
  local hasWaited = lastSeen ~= 'challenge' and (lastSeen ~= '' or ARGV[7] ~= '')
  local manager, isNext
  if silent or hasWaited or #expired > 0 then
    manager, isNext = suspect(lapsed)
  end
  if manager and not (limit and #manager == 22) then -- format 0 knows no sharers: see member.lua
    -- A manager has less time if a live waiter may be ahead of it (G5), or if it has had the time of another's challenge.
    open(manager, isNext and not silent and 1500 or 750)
  end
end
if sharers and not limit then
  sharers.settle(holder)
end
