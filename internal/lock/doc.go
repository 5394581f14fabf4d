// Package lock has the states of a lock and the calls that change them. It knows nothing of Redis: it uses a [Backend].
//
// # States
//
// A [Lock] is what a caller has: a result, a context, channels. A [Lease] is what the servers have: an owner value, a
// fencing token and an expiry. Usually there is one of each; a lease's role names the exceptions. Grouped readers, a
// re-entry and a local handover are several locks on one lease (a [Group]). A multi-key lock has one part, with its own
// lease, for each key. An orphan is a lease without a lock, which is only released.
//
// A lease is Waiting, Held, possibly Lost, Leaving, and finally Gone: see [State]. Only transitions.go changes the
// state.
//
// # Reading order
//
// Calls go down this list. Only the fields of Lease and Table, and the end of a context, refer back up.
//
//   - The public calls: admission.go, wait.go, unlock.go, extend.go, several.go, close.go and others; and timers.go.
//   - transitions.go, which the public calls and the backend use.
//   - The effects of a transition: answer.go, report.go, holds.go, renew.go.
//   - The data: lease.go, group.go, line.go, table.go, options.go.
//
// # Invariants
//
//   - All state is guarded by one mutex, so a simultaneous grant, cancellation and release have an order. The methods
//     of Lock that the public package calls take the mutex themselves; the methods of Lease expect it to be held.
//   - A caller gets the result of its call exactly once.
//   - A holder is notified of the end of its lease before anybody else can get the key, whatever the backend does.
//   - Every wait that ends without the lock is removed from the servers: see [Driver].
//
// # Failures
//
// A backend may never answer. So TryLock, Extend and Unlock have their own timeouts, and Lock ends with its context.
package lock
