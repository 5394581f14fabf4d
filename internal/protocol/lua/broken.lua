-- Shared by the scripts that take a lock away. It tells the holder's manager, by message and by a record that it finds
-- if it misses the message, for as long as it may believe in its lease.
--
-- It uses record, the key of that record; lease, what the holder had left, in ms; notices, the channel of its manager,
-- or ''; and message.

redis.call('SET', record, message, 'PX', string.format('%.0f', lease < 1000 and 1000 or lease))
if notices ~= '' then
  redis.pcall('PUBLISH', notices, message)
end
