// Package keyspace subscribes to the events by which Redis reports that a key has expired or was deleted. It knows
// nothing about locks.
//
// # States
//
// [Events] has the keys that are watched on one server. Each new connection first finds out the database number and
// checks the server's flags. Events count as On once the flags are known to be set, or an event has arrived.
//
// # Invariants
//
//   - No flag of the server is ever switched off.
//   - No channel is subscribed to while the database is unknown, because the events might be about keys of the same
//     names in another database.
//
// # Failures
//
// A server may forbid CONFIG or the channels. The refusal is logged once, and the request is retried after 1 to 30 s.
// Users of this package must work without any event.
package keyspace
