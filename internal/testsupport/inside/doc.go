// Package inside shows tests the parts of a manager that users cannot see. It stands between the tests and the package
// lock, so that they need not be recompiled whenever that package changes.
//
// # States
//
// A [Manager] only points to the real manager, and has no state of its own.
//
// # Invariants
//
// Only Recheck and Rush change the manager; the other methods read.
//
// # Failures
//
// A method that is meant for one kind of backend panics if the manager has the other kind.
package inside
