-- Included by the scripts that may find a key with several holders: readers, or holders of permits. These are the key's
-- sharers.
--
-- A phase lasts from the first sharer of a key to the last. Meanwhile the lock key holds the
-- phase's id: "S" for readers or "P" for permits, and the fencing token and the owner value of
-- the first sharer, separated by dots. KEYS[6] is a sorted set with these members and scores:
--   weight:owner value  (one per sharer) the end of its lease, in ms of the server's clock
--   the id              minus the total weight that is taken
--   declared            minus the limit that the holders of permits name
--   history             minus the number of the server on which the readers' token was drawn: see history()
--   token               minus the readers' token, if it is no longer that of the id
--   limit               minus the limit that was set to override it; this member stays for ever
--
-- Invariants: an id is never reused, and sharers count only while the lock key matches the id in the set. The lock key
-- lasts at least as long as every lease, and barely longer, because a program that uses SET NX sees nothing else. A
-- caller is never admitted if it does not fit, or ahead of a waiter that can be notified.
--
-- sharing(time) returns the operations on sharers. Call settle with the value of the lock key before any of the others.
-- time is the reply of TIME.

local sharers
local unfinished -- a walk along the line has stopped early (tell.lua), and another script has to go on with it
local callsAgain -- the caller does that itself; otherwise the manager of the next waiter is asked to
local function sharing(time)
  if sharers then
    return sharers
  end
  -- include tell.lua
  local now = time[1] * 1000 + math.floor(time[2] / 1000)
  local id, taken, alone = nil, 0, false -- the current phase's id and total weight; whether the holder is exclusive
  local token
  local marks, keyEnds -- what this script has read of the set and of the lock key's expiry; nil: not read yet
  sharers = {}

  -- scored returns the members in a range of scores, each followed by its score. Redis 6.0 has only the second form, and
  -- a user may have the right to the first alone.
  local function scored(first, last, ...)
    local found = redis.pcall('ZRANGE', KEYS[6], first, last, 'BYSCORE', 'WITHSCORES', ...)
    return found.err and redis.call('ZRANGEBYSCORE', KEYS[6], first, last, 'WITHSCORES', ...) or found
  end

  -- read reads all members that are not sharers with one command, and returns the sharers whose scores are up to last.
  local function read(last)
    local found, over = scored('-inf', last), {}
    marks = {}
    for i = 1, #found, 2 do
      local number = -found[i + 1]
      if number < 0 then
        over[#over + 1] = found[i]
      else
        marks[found[i]] = number
      end
    end
    return over
  end

  -- mark returns the number that a member such as limit stands for, or nil.
  local function mark(name)
    if not marks then
      read('0')
    end
    return marks[name]
  end

  -- history returns a number that changes when the server is promoted or restarted, or nil if it does not tell.
  local function history()
    if redis.acl_check_cmd and select(2, pcall(redis.acl_check_cmd, 'INFO')) ~= true then
      return nil
    end
    local info = redis.pcall('INFO', 'replication')
    local digits = type(info) == 'string' and string.match(info, 'master_replid:(%x%x%x%x%x%x%x%x)')
    return digits and 1 + tonumber(digits, 16) or nil
  end

  -- token returns the token of all that this call admits or finds. Permits draw a new one. Readers share that of their
  -- phase, so that a storage which records the highest token refuses none of them. But a replica that is promoted, or
  -- a snapshot that is loaded, may have a phase that a writer has followed since. Then the phase gets a new token.
  function sharers.token()
    if token then
      return token
    end
    local reads = id and string.sub(id, 1, 1) == 'S'
    local was = reads and mark('history')
    local is = was and history()
    if reads and (not is or is == was) then
      local redrawn = was and mark('token')
      token = redrawn and string.format('%.0f', redrawn) or string.match(id, '^..(%d+)')
      return token
    end
    token = string.format('%.0f', draw(KEYS[3], time, 10000))
    if reads then
      redis.call('ZADD', KEYS[6], -is, 'history', '-' .. token, 'token')
    end
    return token
  end

  -- A kind is 1s1 for a reader, and 1p3/5 for three permits of five.
  local kinds = {} -- those that were parsed
  local function parse(kind)
    local known = kinds[kind]
    if not known then
      local mode, weight, declared = string.match(kind, '^1([sp])([1-9]%d*)/?(%d*)$')
      local valid = mode == 's' and declared == '' or mode == 'p' and declared ~= ''
      known = valid and {mode, tonumber(weight), tonumber(declared)} or {}
      kinds[kind] = known
    end
    return known[1], known[2], known[3]
  end

  function sharers.knows(kind) return parse(kind) ~= nil end

  -- limit returns how many permits there are.
  local function limit(declared) return mark('limit') or declared end

  -- phase returns the id of the phase, or nil if its last sharer has gone.
  function sharers.phase()
    id = taken ~= 0 and id or nil
    return id
  end

  -- permits returns the limit and the weight that is taken, or nothing unless the phase is one of permits.
  function sharers.permits()
    if id and mark('declared') then
      return limit(mark('declared')), taken
    end
  end

  -- settle removes the sharers whose leases have ended, and leaves them in sharers.lapsed. A lease expires in the first
  -- ms after its end, like a Redis key, and callers rely on that. settle returns the value of the lock key, or nil if
  -- the key is now free. With keepsExpired it removes nobody, and expired sharers count like the others.
  function sharers.settle(holder, keepsExpired)
    id, taken, alone, marks, keyEnds = nil, 0, false, nil, nil
    local over = holder and string.find(holder, '^[SP]%.') and read(keepsExpired and '0' or string.format('(%.0f', now))
    local count = over and marks[holder]
    if not count then
      alone = holder ~= nil and holder ~= false
      return holder -- if the set of sharers was lost, the key is left to expire
    end
    id, taken = holder, count
    if #over > 0 then
      for _, sharer in ipairs(over) do
        taken = taken - string.match(sharer, '^%d+')
      end
      sharers.lapsed = over
      remove(KEYS[6], over)
      redis.call('ZADD', KEYS[6], -taken, id)
    end
    return sharers.phase()
  end

  -- outlive makes the key last as long as a lease, and the set longer. The key gets some slack, so that few of many
  -- simultaneous renewals need to extend it.
  local slack = 200 -- ms
  local function outlive(ends, ttl, opened)
    local left = ends - now + math.min(math.ceil(ttl / 10), slack)
    keyEnds = opened and 0 or keyEnds or now + redis.call('PTTL', KEYS[1])
    if opened then
      redis.call('SET', KEYS[1], id, 'PX', string.format('%.0f', left))
    elseif keyEnds < ends then
      redis.call('PEXPIRE', KEYS[1], string.format('%.0f', left))
    else
      return
    end
    keyEnds = now + left
    if not mark('limit') then
      redis.call('PEXPIRE', KEYS[6], string.format('%.0f', left + 60000))
    end
  end

  -- fits reports whether a waiter of that kind may be let in now.
  function sharers.fits(kind)
    local mode, weight, declared = parse(kind)
    if alone or not mode or id and string.sub(id, 1, 1) ~= string.upper(mode) then
      return false
    end
    return mode == 's' or taken + weight <= limit(declared)
  end

  -- forget removes the data of a finished phase when the lock key is overwritten or deleted.
  function sharers.forget()
    local set = mark('limit')
    redis.call('DEL', KEYS[6])
    marks = {limit = set}
    if set then
      redis.call('ZADD', KEYS[6], -set, 'limit')
    end
  end

  -- admit adds a sharer, which must fit. A late request may have left one in the queue that has been admitted already.
  function sharers.admit(kind, value, ttl)
    if id and sharers.prolong(kind, value, tonumber(ttl)) then
      return
    end
    local mode, weight, declared = parse(kind)
    local opened = not id
    if opened then
      token = nil
      id = string.upper(mode) .. '.' .. sharers.token() .. '.' .. value
      taken = 0
      sharers.forget()
      if declared then
        redis.call('ZADD', KEYS[6], -declared, 'declared')
      end
      local is = mode == 's' and history()
      if is then
        redis.call('ZADD', KEYS[6], -is, 'history')
      end
      marks.declared, marks.history = declared, is or nil
    end
    taken = taken + weight
    redis.call('ZADD', KEYS[6], now + ttl, weight .. ':' .. value, -taken, id)
    outlive(now + ttl, tonumber(ttl), opened)
  end

  -- serve admits waiters from the front of the line for as long as they fit. Each of their managers, including the
  -- caller's, gets one message: "share token seconds microseconds #key key", then " seq weight value" for each waiter.
  -- A waiter that wants more permits than a newly set limit allows, or names a different limit than the holders, is
  -- refused with "limit key". The member in asks is told by the reply. If the first remaining waiter does not fit
  -- alongside those admitted, the manager of the next that would fit is sent "look key", so that its waiter can pass if
  -- the first has died. serve returns the same result as handover, and whether a waiter that can be notified remains at
  -- the front.
  function sharers.serve(channel, asks)
    local hears, told, messages = {}, {}, {} -- by manager; the managers, in order; by manager
    local deaf, passed, first, stands, refused = {}, {}, nil, false, {}
    local rank, more, next, walked = 0, true, nil, 0
    while more do
      local line = redis.call('ZRANGE', KEYS[2], rank, rank + 19)
      if walked >= longestWalk and #line > 0 then
        unfinished, next = true, not callsAgain and parseMember(line[1]) or nil
        if #passed > 0 then
          prune(passed)
        end
        break
      end
      more = #line == 20
      local gone = {}
      for i = 1, #line do
        local manager, ttl, seq, kind, value = parseMember(line[i])
        walked = walked + (manager and 1 or 0)
        if manager and hears[manager] == nil then
          hears[manager] = listens(manager, channel)
          if not hears[manager] then
            deaf[#deaf + 1] = manager
          end
        end
        local _, weight = parse(kind or '')
        if manager and not hears[manager] and line[i] ~= asks then
          passed[#passed + 1] = redis.call('ZSCORE', KEYS[2], line[i])
          passed[#passed + 1] = line[i]
        elseif manager and sharers.refused(kind) then
          gone[#gone + 1] = line[i]
          refused[manager] = true
        elseif manager and not sharers.fits(kind) then
          more, stands = false, true
          local full = first and mark('declared') and taken >= limit(mark('declared'))
          for j = i + 1, first and not full and #line or 0 do
            local other, _, _, behind = parseMember(line[j])
            if other and other ~= manager and sharers.fits(behind) then
              next = other
              break
            end
          end
          break
        elseif manager then
          sharers.admit(kind, value, ttl)
          first = first or {own = false, seq = seq, value = id, ttl = ttl, time = time}
          if #passed > 0 then -- they are skipped, as a waiter behind them is served
            for j = 2, #passed, 2 do
              gone[#gone + 1] = passed[j]
            end
            skip(passed)
            passed = {}
          end
          gone[#gone + 1] = line[i]
          if not messages[manager] then
            messages[manager] = {}
            told[#told + 1] = manager
          end
          table.insert(messages[manager], ' ' .. seq .. ' ' .. weight .. ' ' .. value)
        end
      end
      remove(KEYS[2], gone)
      rank = rank + #line - #gone
    end
    for _, manager in ipairs(told) do
      publish(manager, channel, 'share ' .. sharers.token() .. ' ' .. time[1] .. ' ' .. time[2] .. ' ' ..
        #KEYS[1] .. ' ' .. KEYS[1] .. table.concat(messages[manager]))
    end
    for manager in pairs(refused) do
      publish(manager, channel, 'limit ' .. KEYS[1])
    end
    deaf[#deaf + 1] = next
    for _, manager in ipairs(deaf) do
      publish(manager, channel, 'look ' .. KEYS[1])
    end
    return first, stands
  end

  -- alone reports whether there is one sharer, with a weight of one.
  function sharers.alone() return taken == 1 end

  -- leaseOf returns a sharer's remaining lease in ms, or nil if there is no such sharer.
  local function leaseOf(kind, value)
    local mode, weight = parse(kind)
    local ends = id and redis.call('ZSCORE', KEYS[6], weight .. ':' .. value)
    return ends and ends - now or nil
  end

  sharers.leaseOf = leaseOf

  -- held returns the reply of acquire.lua for a sharer, or nil if the caller is not a sharer.
  function sharers.held(kind, value, absent)
    local lease = leaseOf(kind, value)
    return lease and {1, time[1], time[2], sharers.token(), lease, absent} or nil
  end

  -- soonest returns the time in ms until the earliest lease ends.
  function sharers.soonest()
    local first = id and scored('(0', '+inf', 'LIMIT', 0, 1)
    return first and first[2] and first[2] - now or redis.call('PTTL', KEYS[1])
  end

  -- refused returns the limit that keeps a caller out for good, or nil if none does. Such a caller wants more permits
  -- than exist, or names a different limit than the holders.
  function sharers.refused(kind)
    local mode, weight, declared = parse(kind)
    if mode ~= 'p' then
      return nil
    end
    local set = mark('limit')
    if set then
      return weight > set and set or nil
    end
    local most = id and string.sub(id, 1, 1) == 'P' and mark('declared') or declared
    return (weight > most or most ~= declared) and most or nil
  end

  -- prolong extends a lease to ttl from now, if it would end sooner. It returns the remaining lease.
  function sharers.prolong(kind, value, ttl)
    local lease = leaseOf(kind, value)
    if lease and lease < ttl then
      local mode, weight = parse(kind)
      redis.call('ZADD', KEYS[6], now + ttl, weight .. ':' .. value)
      outlive(now + ttl, ttl, false)
      return ttl
    end
    return lease
  end

  -- shrink keeps the key from outlasting the longest lease, once that has become shorter.
  local function shrink()
    local last = redis.call('ZRANGE', KEYS[6], '-1', '-1', 'WITHSCORES')[2] - now
    keyEnds = keyEnds or now + redis.call('PTTL', KEYS[1])
    if last > 0 and keyEnds > now + last + slack then
      redis.call('PEXPIRE', KEYS[1], string.format('%.0f', last))
      keyEnds = now + last
    end
  end

  -- cut makes a sharer's lease end ttl from now.
  function sharers.cut(kind, value, ttl)
    local mode, weight = parse(kind)
    redis.call('ZADD', KEYS[6], now + ttl, weight .. ':' .. value)
    shrink()
  end

  -- leave takes a sharer out, and reports whether it was one.
  function sharers.leave(kind, value)
    local mode, weight = parse(kind)
    if not id or redis.call('ZREM', KEYS[6], weight .. ':' .. value) == 0 then
      return false
    end
    taken = taken - weight
    redis.call('ZADD', KEYS[6], -taken, id)
    shrink()
    return true
  end

  return sharers
end
