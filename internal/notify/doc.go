// Package notify tells holders and waiters about each other: that somebody waits, who holds a key, that a lock was
// broken, and that sessions are deadlocked.
//
// # States
//
// A [Notifier] is silent until a lock has been held or waited for longer than a moment. Then it listens on the manager's
// own channel at each [Source] (notice.go, listener.go), makes sure that it is heard there (probe.go), and announces
// its waiters to the holders of their keys (contended.go).
//
// The manager's mutex guards all state. Callers hold it, except for BreakLock and its helpers; listening goroutines
// take it themselves.
//
// # Invariants
//
//   - Exclusion and order never depend on a notice. A lost one only delays news.
//   - Breaking a lock replaces only the owner value that was named (break.go).
//   - Of a deadlock only the youngest wait fails, and only if all links existed at one moment (deadlock.go).
//
// # Failures
//
// After each new subscription the notifier asks Redis for what it may have missed, until it has an answer (check.go). A
// subscription that cannot be made, or that notices do not reach, is logged once a minute. A call that fails because
// its key is taken waits at most 100 ms to learn who the holder is.
package notify
