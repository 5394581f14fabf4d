package lock

import (
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// What is asked of one node of a quorum. What follows from the answers of all stands in vote.go, extension_vote.go and
// ballot.go.

// A paper is what a request to a node of a quorum has beside others.
type paper struct {
	vote  *vote // what this is one node's part of; nil for releases
	node  int   // index in manager.shards
	value any   // the owner value, which may not be the lock's any more
}

// quorumOf returns the keeper of a manager whose requests go to nodes.
func quorumOf(m *Manager) quorumKeeper { return m.keeper.(quorumKeeper) }

var (
	opVote        kind = &votes{}          // vote.lua
	opConfirm     kind = &confirmations{}  // confirm.lua
	opNodeExtend  kind = &nodeExtensions{} // extend.lua
	opNodeRelease kind = &nodeReleases{}   // release.lua
)

type (
	votes          struct{}
	confirmations  struct{}
	nodeExtensions struct{ extensions }
	nodeReleases   struct{}
)

func (*votes) room(*op) int         { return 14 }
func (*confirmations) room(*op) int { return 8 }
func (*nodeReleases) room(*op) int  { return 14 }

func (*votes) command(o *op, args []any, manager any, have *protocol.Loaded) []any {
	l, ln, waits, polls := o.lock, o.lock.line, any(""), false
	if !l.try {
		// Nobody is his own rival. While the key is held here, to say so would hide those
		// who are: only the last that was refused is known.
		if ln.holder == nil {
			waits = manager
		}
		polls = quorumOf(l.manager).polls(ln, time.Now())
	}
	ttl := l.ttlArg()
	if lease := l.validUntil.Sub(o.sent); l.state == held && lease > l.ttl { // it was extended
		ttl = (lease + l.manager.drift(lease)).Milliseconds()
	}
	return protocol.Vote{
		Lock: l.key, Key: ln.lockArg, Value: o.value, Fence: ln.slot.fence, TTL: ttl, Token: o.vote.Token,
		MinUptime: quorumOf(l.manager).quorum.minUptime, Waits: waits, Polls: polls, Foreign: l.hasChosenValue() && !o.uncertain,
	}.Append(args, have)
}

func (*confirmations) command(o *op, args []any, _ any, have *protocol.Loaded) []any {
	ln := o.lock.line
	return protocol.Confirm{Key: ln.lockArg, Fence: ln.slot.fence, Value: o.value, Token: o.vote.Token}.Append(args, have)
}

func (*nodeReleases) command(o *op, args []any, manager any, have *protocol.Loaded) []any {
	l, ln := o.lock, o.lock.line
	return protocol.Release{
		Keys: ln.scriptKeys(), Value: o.value, Manager: manager, Grants: ln.slot.grants,
		Member: "", Foreign: o.spares(o.sent), Kind: l.kind(),
	}.Append(args, have)
}

// A node that has failed to vote or to confirm counts as one that has not answered, and who waits will vote again anyway.

func (*votes) tryAgain(*Manager, *op, error, time.Time) bool         { return false }
func (*confirmations) tryAgain(*Manager, *op, error, time.Time) bool { return false }

func (*nodeExtensions) tryAgain(_ *Manager, o *op, _ error, now time.Time) bool {
	return o.lock.state == held && now.Before(o.lock.validUntil) && o.attempts < maxAttempts && o.isNeeded()
}

func (*nodeReleases) tryAgain(m *Manager, o *op, err error, now time.Time) bool {
	st := &o.lock.ballot.stands[o.node]
	st.err = err
	if o.attempts < o.releaseAttempts() {
		return true
	}
	st.freed = failed
	quorumOf(m).settle(o.lock)
	return o.mayBeLeased(now)
}

func (*votes) complete(m *Manager, o *op, s *shard, err error, now time.Time) {
	o.lock.ballot.stands[o.node].op = nil
	quorumOf(m).nodeVoted(o, s, err, now)
	quorumOf(m).nodeAnswered(o)
}

func (*confirmations) complete(m *Manager, o *op, _ *shard, err error, now time.Time) {
	o.lock.ballot.stands[o.node].op = nil
	quorumOf(m).nodeConfirmed(o, err, now)
	quorumOf(m).nodeAnswered(o)
}

func (*nodeReleases) complete(m *Manager, o *op, _ *shard, err error, _ time.Time) {
	o.lock.ballot.stands[o.node].op = nil
	quorumOf(m).nodeReleased(o, err)
	quorumOf(m).nodeAnswered(o)
}

func (*nodeExtensions) complete(m *Manager, o *op, _ *shard, err error, now time.Time) {
	quorumOf(m).nodeExtended(o, err, now)
	quorumOf(m).checkMajority(o.lock)
}

// nodeAnswered has the next request about a lock sent to a node that has answered the last one.
func (m quorumKeeper) nodeAnswered(o *op) {
	m.proceed(o.lock, o.node)
	m.settle(o.lock)
	m.checkMajority(o.lock)
}

// checkMajority: what a vote was decided without counts all the same.
func (m quorumKeeper) checkMajority(l *Lock) {
	if l.state == held && l.ballot.isLost(m.quorum.majority) {
		m.lose(l, errTakenAway)
	}
}
