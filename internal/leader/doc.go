// Package leader runs a function for as long as a lock is held, term after term, and publishes who leads.
//
// # States
//
// A candidate waits for the lock, serves a term, and either returns or, if it has lost the lock, pauses and waits again.
//
// # Invariants
//
//   - The function's context ends before anybody else can get the lock, and the lock is released only after the
//     function has returned.
//   - The leader record is trusted only if it names the current holder of the key. A holder without such a record does
//     not lead.
//
// # Failures
//
// Transient errors are logged, and retried after up to 10 s. A failure to write the record does not delay the leader.
package leader
