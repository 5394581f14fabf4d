package redlock

import (
	"log/slog"
	"strconv"
	"time"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/quorum"
)

// This file logs unhealthy nodes. A quorum keeps working without a minority, so no call reports their failure.

// health records whether a node takes part in votes.
type health struct {
	failingSince   time.Time // zero if the node answered its last vote with yes or no
	logged         bool      // the failure has been logged
	refusesNewKeys bool      // the last vote failed with an error that extensions may not get, such as OOM
}

// logFailureAfter is how long a node may fail to vote before a warning is logged. Permanent errors are logged at once.
const logFailureAfter = 2 * time.Second

// recordVote records the outcome of a vote at the node. err is nil for a yes or a no.
func (n *node) recordVote(o *op, err error, now time.Time) {
	h := &n.health
	code, _ := protocol.ParseErrorReply(err)
	if err == nil || code == "WRONGTYPE" { // WRONGTYPE is a fault of the key, not of the node
		*h = health{}
		return
	}
	h.refusesNewKeys = code == "OOM" || code == "MISCONF" || code == "NOREPLICAS"
	if h.failingSince.IsZero() {
		h.failingSince = now
	}
	lasting := o.Failure == protocol.Final || o.Failure == protocol.Replica || now.Sub(h.failingSince) >= logFailureAfter
	if be := n.backend; lasting && !be.Closed() && !n.HasEnded() {
		h.logged = true
		number := n.index + 1
		be.AlertLater(slog.LevelWarn, strconv.Itoa(number), "a node does not vote: the quorum can lose one node fewer",
			"node", number, "error", err)
	}
}

// recordExtension records the outcome of an extension at the node. A missing key also marks the node healthy,
// because the vote that restores the lock will test the node again.
func (n *node) recordExtension(verdict protocol.Verdict) {
	if verdict == protocol.No || (verdict == protocol.Yes && !n.health.refusesNewKeys) {
		n.health = health{}
	}
}

// isUnhealthy reports whether the node is unreachable, long overdue, or refuses to vote.
func (n *node) isUnhealthy(now time.Time) bool {
	return n.IsUnavailable(now, quorum.MaxTimeout) || !n.health.failingSince.IsZero()
}

// warnOfDuplicateServer is called when the node had a lock's owner value before the first vote reached it. The value
// must have arrived through another node's address.
func (n *node) warnOfDuplicateServer() {
	n.backend.AlertLater(slog.LevelError, "", "two nodes of the quorum are the same server: its failure can stop locking, "+
		"and its restart can give a lock to two holders", "node", n.index+1)
}
