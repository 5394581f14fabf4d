-- Included by acquire.lua when a lease has run out, or a challenge is open. A process that has vanished or is frozen
-- stays subscribed, and each of its waiters would be granted a whole lease. So a manager that may be such a process is
-- challenged first: it is granted a short lease that none of its waiters has asked for. A live manager of any version
-- releases such a grant at once, and that release hands over as usual.
--
-- It uses time, challengePrefix, challenged, limit and taken. Its last lines set holder and due: see advance.
--
-- Invariants: a challenge takes only a key or permits that are free, and no caller is told of it. A waiter leaves the
-- queue here only if its manager has not answered in time, and keeps its score.

-- include tell.lua

local self, channel, hasJoined, lastSeen = ARGV[4], ARGV[5], ARGV[7] ~= '', ARGV[11] or ''

-- A manager has fullTime ms to answer. It has shortTime if a live waiter may be ahead of it (G5), or if it has had the
-- time of another's challenge.
local fullTime, shortTime = 1500, 750

-- The key outlasts a challenge by this many ms, so that the next check finds out who has not answered.
local overtime = 1000

-- So many waiters are searched for those of a silent manager, and so many sharers of a key that has expired.
local mostWaiters, mostSharers = 10000, 100

-- Managers of format 0 have ids of this length (member.lua). They know no sharers, so they cannot answer among permits.
local format0Length = 22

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
  local value, grant = challengePrefix .. manager, '1 ' .. time[1] .. ' ' .. time[2] .. ' '
  if limit then
    sharers.admit(excess, value, ms)
    publish(manager, channel, 'share ' .. grant .. #KEYS[1] .. ' ' .. KEYS[1] .. ' 0 ' .. limit + 1 .. ' ' .. value)
  else
    redis.call('SET', KEYS[1], value, 'PX', string.format('%d', ms + overtime))
    publish(manager, channel, grant .. '0 ' .. #KEYS[1] .. ' ' .. KEYS[1] .. value)
  end
end

-- dismiss skips a manager's waiters, wherever they stand. It rejoins with them if it wakes up.
local function dismiss(manager)
  local line, its = redis.pcall('ZRANGE', KEYS[2], 0, mostWaiters - 1, 'WITHSCORES'), {}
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

-- collectExpired returns the managers of the sharers whose leases have run out, as keys, and the manager that has missed
-- a challenge among permits, if any. Each sharer is found only once.
local function collectExpired()
  local settled = sharers and sharers.lapsed
  local expired, lapsed, silent = {}, {}, nil
  for _, sharer in ipairs(settled or redis.pcall('ZRANGE', KEYS[6], 0, mostSharers - 1)) do -- their set outlives the key
    local value = string.match(sharer, '^%d+:(.*)')
    if value then
      expired[#expired + 1] = sharer
      lapsed[string.match(value, '^[^.]*')] = true
      silent = silent or string.match(value, '^' .. challengePrefix .. '(.+)')
    end
  end
  if settled then
    return lapsed, silent
  end
  remove(KEYS[6], expired)
  return lapsed
end

-- choose dismisses the manager that has missed its challenge, if any. It returns whom to challenge now, and for how long.
local function choose()
  local lapsed, silentSharer = collectExpired()
  local silent = challenged or silentSharer
  if silent then
    dismiss(silent)
    return suspect({}), shortTime -- a live waiter at the front has waited long enough (G5)
  end
  -- A challenge that expires while nobody checks the queue leaves no trace. Callers that come and go, or that check
  -- too late, would repeat it for ever. So it takes a caller that has waited behind a real holder, or expired sharers.
  local hasWaited = lastSeen ~= 'challenge' and (lastSeen ~= '' or hasJoined)
  if not hasWaited and not next(lapsed) then
    return nil
  end
  lapsed[lastSeen] = true
  local manager, isNext = suspect(lapsed)
  return manager, isNext and fullTime or shortTime
end

-- advanceOnKey is advance for a key that is free, or whose value is a challenge.
local function advanceOnKey()
  if challenged == self then -- its own check answers too, as the message may be lost (G5)
    return nil
  end
  local left = challenged and redis.call('PTTL', KEYS[1]) - overtime
  if challenged and left > 0 then
    return holder, left
  end
  local manager, ms = choose()
  if not manager then
    return nil
  end
  open(manager, ms)
  return challengePrefix .. manager, ms
end

-- advanceAmongPermits is advance for a key of which permits are still held.
local function advanceAmongPermits()
  if taken > limit then -- a challenge is open, or the limit was lowered
    if sharers.leave(excess, challengePrefix .. self) then
      return sharers.phase()
    end
    return holder, sharers.soonest()
  end
  local manager, ms = choose()
  if not manager or #manager == format0Length then
    return holder
  end
  open(manager, ms)
  return holder, ms
end

-- advance answers, ends or opens a challenge. It returns the key's value, or nil if the key is to be handed over, and,
-- while a challenge is open, the ms that are left to answer it.
local advance = limit and advanceAmongPermits or advanceOnKey

holder, due = advance()
if sharers and not limit then
  sharers.settle(holder)
end
