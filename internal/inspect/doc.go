// Package inspect finds the holders and waiters of a key, and identifies them by name, host and process. It knows
// nothing of the manager's locks and never acquires, renews or releases one, except for locks that are broken on
// request. A failure here costs only a name, a hint, or early notice of a loss.
//
// An [Inspector] sends calls to Redis separately from lock traffic, over at most one connection to each server at a time,
// however many calls there are. Callers that ask the same question at the same time share the answer.
//
// # States
//
// A [Call] is pending, then sent, then answered. The inspector also caches the identities of other managers. All state is
// guarded by the manager's mutex.
//
// # Invariants
//
// A call's Done is called once, with the mutex held. A caller shares only a question that has not been sent yet, so
// no answer is older than its question.
//
// # Failures
//
// A call is sent up to four times if its connection breaks, so it may run more than once. A pipeline that the client
// does not end is left behind with its connection, and its calls fail. So do calls that wait for seconds behind a server
// that hangs. If the answers of several servers are inconclusive, the question fails.
package inspect
