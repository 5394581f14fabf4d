-- Included by the scripts that read the restart guard's marker.
--
-- The marker holds the server's replication id, and the time at which it was first seen with that id. A restart and a
-- promotion change the id, a flush removes the marker, and a migration brings it to a server with another id.
--
-- readMarker(key, info, time) takes the replies of INFO replication and TIME, and returns the marker's age in ms. If the
-- marker is missing, has another id or lies in the future, it returns nil and the value for a new one. It returns neither
-- unless info shows a master with a replication id.
--
-- Invariant: no restart, flush or failover has happened within the age.

local function readMarker(key, info, time)
  local isMaster = type(info) == 'string' and string.find(info, 'role:master', 1, true)
  local id = isMaster and string.match(info, 'master_replid:(%x+)')
  if not id then
    return nil, nil
  end
  local now = time[1] * 1000 + math.floor(time[2] / 1000)
  local stored = redis.pcall('GET', key)
  local storedID, since = string.match(type(stored) == 'string' and stored or '', '^(%x+) (%d+)$')
  if storedID == id and tonumber(since) <= now then
    return now - tonumber(since), nil
  end
  return nil, id .. string.format(' %.0f', now)
end
