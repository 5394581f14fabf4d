// Package base has what all parts of one manager share: the mutex, the log, the goroutines, and the closing phase. It
// knows neither locks nor Redis.
//
// # States
//
// A [Base] is Serving, then Stopping (no new work), Closing and Closed (no waiters); finally CloseDone is closed. The
// phase never goes back. Shutdown stays in Stopping until the holders have finished.
//
// The mutex is a [Monitor], which collects deferred work while it is held. UnlockAndRun calls each [UnlockHook], releases the
// mutex, and then calls the [Waker] and the deferred functions, in that order.
//
// # Invariants
//
//   - Nothing is sent and no user code runs while the mutex is held. Both are deferred until [Monitor.UnlockAndRun].
//   - Deferred functions run once, in the order of scheduling, on the goroutine that calls UnlockAndRun.
//   - However many goroutines wait in Lock, only a bounded number of them gets the mutex before one that waits in
//     LockFirst or LockAsHolder.
//   - A goroutine that is counted in Running ends soon after Quit does, and Close waits for it.
//
// # Failures
//
// If the Redis client is closed before the manager, in any phase, ClientErr is set and nothing can be sent any more.
package base
