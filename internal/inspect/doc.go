// Package inspect finds the holders and waiters of a key, and identifies them by name, host and process. It knows
// nothing of the manager's locks and never acquires, renews or releases one, except for locks that are broken on
// request. A failure here costs only a name, a hint, or early notice of a loss.
//
// An [Inspector] sends calls to Redis separately from lock traffic, over at most one connection to each server at a time,
// however many calls there are. Concurrent callers with the same query share the answer.
//
// # States
//
// A [Call] is pending, then sent, then answered. The inspector also caches the identities of other managers. All state is
// guarded by the manager's mutex.
//
// # Invariants
//
// A call's Done is called once, with the mutex held. A caller joins only a query that has not been sent yet, so no caller
// gets an answer from before it asked.
//
// # Failures
//
// A call is sent up to four times if its connection breaks, so it may run more than once. A pipeline from which the
// client does not return is abandoned with its connection, and its calls fail. Calls that wait for seconds behind a
// hanging server fail too. If the answers of several servers are inconclusive, the query fails.
package inspect
