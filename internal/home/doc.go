// Package home has what all parts of one manager share: the mutex, the log, the goroutines, and how far it is closed.
// It knows neither locks nor Redis.
//
// # States
//
// A [Home] serves, then is Stopping (no new locks), Closing, Closed (no waiters), and at last CloseDone is closed. It
// never goes back. Shutdown stays at Stopping until the holders are done.
//
// # Invariants
//
//   - Nothing is sent and no user code runs while the mutex is held. Both are deferred until [Home.Exit].
//   - A goroutine that is counted in Running ends soon after Quit does, and Close waits for it.
//
// # Failures
//
// A client that is closed before the manager sets Ended, in any state. Nothing can be sent after that.
package home
