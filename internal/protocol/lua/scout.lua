-- Show that the server answers on a connection. As a script, it is held back like a write while writes are paused.
--
-- Reply 1
--
-- Invariant: changes nothing.

return 1
