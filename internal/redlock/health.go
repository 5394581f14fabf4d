package redlock

import (
	"log/slog"
	"strconv"
	"time"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/quorum"
)

// A quorum keeps working without its reserve, so no caller learns that it is gone. This file tells the operator.

// health records whether a node takes part in votes.
type health struct {
	failingSince time.Time // zero: it has answered its last vote with yes or no
	reported     bool      // that was logged
	takesNoKeys  bool      // it has refused that vote for a reason that need not fail an extension
}

// reportAfter is how long a node may fail to vote before that is logged, unless waiting is unlikely to help.
const reportAfter = 2 * time.Second

// noteVote records the outcome of a vote at the node. err is nil for a yes or a no.
func (n *node) noteVote(o *op, err error, now time.Time) {
	h := &n.health
	code, _ := protocol.ParseErrorReply(err)
	if err == nil || code == "WRONGTYPE" { // that is about the key
		*h = health{}
		return
	}
	h.takesNoKeys = code == "OOM" || code == "MISCONF" || code == "NOREPLICAS"
	if h.failingSince.IsZero() {
		h.failingSince = now
	}
	lasting := o.Failure == protocol.Final || o.Failure == protocol.Replica || now.Sub(h.failingSince) >= reportAfter
	if be := n.backend; lasting && !be.Closed() && !n.HasEnded() {
		h.reported = true
		be.AlertLater(slog.LevelWarn, strconv.Itoa(n.number), "a node does not vote: the quorum can lose one node fewer",
			"node", n.number, "error", err)
	}
}

// noteExtension records the outcome of an extension at the node. After a no, the node is about to be asked for a vote.
func (n *node) noteExtension(verdict protocol.Verdict) {
	if verdict == protocol.No || verdict == protocol.Yes && !n.health.takesNoKeys {
		n.health = health{}
	}
}

// isOut reports whether the node is unreachable, long overdue, or refuses to vote.
func (n *node) isOut(now time.Time) bool {
	return n.IsAway(now, quorum.MaxTimeout) || !n.health.failingSince.IsZero()
}

// warnOfAlias is called when the node had a lock's owner value before it was first sent there. The value must have come
// by way of another node's address.
func (n *node) warnOfAlias() {
	n.backend.AlertLater(slog.LevelError, "", "two nodes of the quorum are the same server: its failure can stop locking, "+
		"and its restart can give a lock to two holders", "node", n.number)
}
