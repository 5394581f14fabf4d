// Package monitor provides a manager's single mutex, and defers work until that mutex is released.
//
// # States
//
// While a [Monitor] is held, it collects work. Exit calls each [Leaver], releases the mutex, and then calls the [Waker]
// and the deferred functions, in that order.
//
// # Invariants
//
// Deferred functions run once, in the order of scheduling, on the goroutine that calls Exit. However
// many goroutines wait in Lock, only a bounded number of them gets the mutex before one that waits in LockFirst or
// LockAsHolder.
//
// # Failures
//
// Nothing here returns an error. Work that is scheduled before a plain Unlock stays undone until the next Exit.
package monitor
