// Package notify sends and receives notices between holders and waiters: that somebody waits, who holds a key, that a
// lock was broken, and that sessions are deadlocked.
//
// # States
//
// A [Notifier] is inactive until a lock has been held or waited for longer than noticeDelay. Then it subscribes to the
// manager's own channel at each [Source] (notice.go, listener.go), verifies that messages arrive (probe.go), and
// announces its waiters to the holders of their keys (contended.go).
//
// The manager's mutex guards all state. Callers hold the mutex, except for BreakLock and its helpers; the goroutines of
// subscriptions take it themselves.
//
// # Invariants
//
//   - Exclusion and order never depend on a notice. A lost notice only causes a delay.
//   - Breaking a lock replaces only the owner value that was named (break.go).
//   - Only the youngest wait of a deadlock fails, and only if all links existed at one moment (deadlock.go).
//
// # Failures
//
// After each new subscription the notifier checks Redis for what it may have missed, and retries until it has an answer
// (ownership.go). A subscription that fails, or that notices do not reach, is logged once a minute. A call that fails because
// its key is taken waits at most 100 ms to learn who the holder is.
package notify
