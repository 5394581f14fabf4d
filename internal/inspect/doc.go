// Package inspect finds the holders and waiters of a key, and identifies them by name, host and process. It knows
// nothing of the manager's locks, and never acquires, renews or releases one.
//
// Concurrent callers with the same query share the answer.
//
// # States
//
// An [Inspector] has the open queries, and caches the identities of other managers. All state is guarded
// by the manager's mutex.
//
// # Invariants
//
// A caller joins only a query that has not been sent yet, so no caller gets an answer from before it asked.
//
// # Failures
//
// If the answers of several servers are inconclusive, the query fails.
package inspect
