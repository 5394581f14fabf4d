// Package redlock keeps each lock on a majority of independent masters, by the algorithm of the Redis distlock page
// with a vote on the fencing token added. It implements [lock.Backend], and leaves the counting to the package quorum.
//
// # States
//
// The first waiter of a line (line.go) is a candidate that starts a vote (vote.go). The candidate's ballot (ballot.go)
// has its state on each node, and release.go removes it from the nodes. After a lost vote, contest.go decides when to
// vote again. All state is guarded by the manager's mutex, which the caller of a function holds unless the function's
// comment says otherwise.
//
// # Invariants
//
//   - A lock is held only once a majority has its owner value and its token, and its lease counts from before the vote.
//   - A node has at most one vote, confirmation or release of a lock in flight, so none overtakes another.
//   - A node to which an old release of the same owner value may still come has no vote.
//
// # Failures
//
// A node that times out counts for neither side, and is cleaned up later. Features that need several steps to be
// atomic, such as readers and permits, are rejected (validate.go).
package redlock
