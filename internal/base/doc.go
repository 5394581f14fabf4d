// Package base has what all parts of one manager share: the mutex, the log, the goroutines, and how far it is closed.
// It knows neither locks nor Redis.
//
// # States
//
// A [Base] serves, then is Stopping (no new locks), Closing, Closed (no waiters), and at last CloseDone is closed. It
// never goes back. Shutdown stays at Stopping until the holders are done.
//
// While the mutex, a [Monitor], is held, it collects work. Exit calls each [Leaver], releases the mutex, and then calls
// the [Waker] and the deferred functions, in that order.
//
// # Invariants
//
//   - Nothing is sent and no user code runs while the mutex is held. Both are deferred until [Base.Exit].
//   - Deferred functions run once, in the order of scheduling, on the goroutine that calls Exit.
//   - However many goroutines wait in Lock, only a bounded number of them gets the mutex before one that waits in
//     LockFirst or LockAsHolder.
//   - A goroutine that is counted in Running ends soon after Quit does, and Close waits for it.
//
// # Failures
//
// A client that is closed before the manager sets Ended, in any state. Nothing can be sent after that.
package base
