// Package queue keeps locks with one queue in Redis for the waiters of all processes: on a single server, behind
// Sentinel, or in a cluster. It implements [lock.Backend]; docs/protocol.md has the contract with Redis.
//
// In this package, "queue" is the sorted set in Redis, and "line" is the list of one manager's waiters for a key.
//
// # Reading order
//
// Locking a free key begins at ticket.Enter (driver.go), and sendUnsent submits a claim (schedule.go). The pipeline
// calls back to encode the request (batch.go) and to dispatch its reply (reply.go). onClaimReply reads the reply
// (acquire.go), and acceptGrant makes the caller the holder (grant.go).
//
// If the claim finds the key taken, onKeyTaken sends nothing: it marks the key as taken, and the waiter as unsent again
// (acquire.go). afterAcquire then leads back to sendUnsent, which now submits a join. But a waiter needs a subscription
// to hear of its grant. If there is none, sendUnsent calls listen instead, and Opened calls sendUnsent again once Redis
// has confirmed the subscription (subscription.go). onJoined handles the reply to the join (acquire.go).
//
// An Unlock begins at ticket.Release (driver.go), and cleanUp chooses the mode of the release (cleanup.go). The request
// goes through batch.go and reply.go, and onReleaseReply reads the reply (release.go).
//
// A handover arrives in the reply to a release, or as a message (subscription.go). Either way onGrant handles it
// (grant.go). The new holder may then pass the lock to the waiters behind it in memory (local_handover.go).
//
// # Optional parts
//
// Five features are types of their own, whose comments list their entry points: guard (guard.go), localHandover
// (local_handover.go), lingers (linger.go), poller (poll.go) and minHolds (minhold.go). A first reading can skip them.
//
// # States
//
// A ticket (ticket.go, package ticketstate) tracks the requests in flight for a lease, and what Redis may store for it.
// An op (op.go) is one request. A line (line.go) has the local waiters for one key, and the time of the next recheck. A
// slot and a shard (state.go) say which server has a key, and whether grants arrive from it. All are guarded by the
// manager's mutex, which the caller of a function holds unless its comment says otherwise.
//
// # Invariants
//
//   - Whatever may be left in Redis belongs to some ticket until it is known to be gone. A lease is forgotten only
//     after that.
//   - A request may be executed twice, late, or not at all. The handling of a reply is correct in each case.
//   - No message is relied on: every line with waiters is also rechecked by a timer.
//   - A grant is trusted without confirmation only if the master is known to see this manager's subscription
//     (health.go).
//
// # Failures
//
// A failed request is resent for as long as somebody may benefit (reply.go), and over another connection if one has
// gone silent (hedge.go). The table in cleanup.go lists what can arrive late, what notices it, and what undoes it.
package queue
