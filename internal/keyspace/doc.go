// Package keyspace subscribes to the events by which Redis says that a key has expired or was deleted. It knows no
// locks.
//
// # States
//
// [Events] has the keys that are watched on one server. Each new connection first learns the number of the database and
// checks the server's flags. Events count as On once the flags are known to be set, or one has arrived.
//
// # Invariants
//
//   - No flag of the server is ever switched off.
//   - No channel is subscribed to while the database is unknown, because it might be about other keys of the same
//     names.
//
// # Failures
//
// A server may forbid CONFIG or the channels. That is logged once and tried again after 1 to 30 s. Users of this
// package must work without any event.
package keyspace
