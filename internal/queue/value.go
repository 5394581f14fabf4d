package queue

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
)

// Owner values of the caller's choice (WithValue). Several managers may use the same
// one: that a key has a lock's value does not tell whose it is then.
//
// Invariant: a lock counts a value that it finds as its own, and removes it, only if
// it may have put it there itself: an attempt of its own may have arrived, or a grant
// of it was heard; and only while its lease may last. In doubt the key is left to
// the end of its lease.
//
// A value of the library's own making is random. Whoever finds that in a key has put
// it there, at whatever time, so nothing of this matters to it.

// mayOwn tells whether a value that is like the lock's may be its own doing.
func (l *ticket) mayOwn() bool { return l.own || !l.HasChosenValue() }

// spares tells that a release, if it is sent now, leaves the key alone even where that has
// the lock's value. One that is of nobody else is never spared. One of the caller's choice
// may be another's as soon as the lease is over that the lock had, or may have got from
// an attempt of its own; so a release that comes late, whatever has held it up, says
// so. The caller holds the mutex, as for all here.
func (o *op) spares(now time.Time) bool {
	l := o.lock
	return l.HasChosenValue() && (!l.own || l.HasOutlived(o.Since, now))
}

// heardGrant: a waiter here was made the holder. One with a chosen value that has left
// the line meanwhile gives the key back.
func (m *Keeper) heardGrant(l *ticket) {
	if l.Token != 0 {
		return // it was held: the message came twice
	}
	l.own = true
	if l.State() == lock.Leaving && l.HasChosenValue() {
		l.trace = true
		l.doubt = l.inFlight // it is not what that will be answered
		m.cleanUp(l)
	}
}

// hasCrossed tells that a waiter, which was made the holder at that time of the server's
// clock, has been seen in line since. One with a random value has lost the key again in
// between, as it would have found its value there. One with a chosen value may have found
// it, and taken it for another's, as it had not heard of the grant: it asks once more,
// unless that lease is over.
//
// One who follows another here was taken out of the line while that one had the key. What has granted it to him was before that.
func (m *Keeper) hasCrossed(l *ticket, server time.Duration) bool {
	if l.IsFollowing() {
		return true
	}
	if !l.isOf(l.line.slot) || server >= l.asOf {
		return false
	}
	if l.HasChosenValue() && l.asOf-server < l.TTL {
		m.heardGrant(l)
		m.confirm(l)
	}
	return true
}

// wasGranted notes when, by the server's clock, the key was last the lock's.
func (l *ticket) wasGranted(sent time.Time, server time.Duration) {
	if l.State() == lock.Held && server > l.asOf {
		l.wasSeen(sent, server)
	}
}

// hasLost tells that the key was another's after the lock was granted, or free, as the answer to a request says that
// crossed the grant: hasCrossed, the other way round.
func (l *ticket) hasLost(o *op, r protocol.AcquireReply) bool {
	t := &l.line.slot.trust
	if l.State() != lock.Held || l.asOf == 0 || r.Server <= l.asOf || l.epoch != t.epoch || o.Sent.Before(t.doubted) || l.IsVoid(o.Sent) {
		return false
	}
	return r.Held && r.Absent || !r.Held && r.Holder != l.Value
}

// leftBehind takes in that the key has the value of a waiter that has left the line,
// and that this waiter does not know of any grant. If there is one, it is on its way
// here, and is waited for; else the key is another's, who goes by the same value.
func (m *Keeper) leftBehind(l *ticket) {
	l.AnswerUnlock(nil)
	l.releasing, l.trace, l.joined = false, false, false
	m.named.Remove(l.Tenure) // others may use the value
	switch {
	case l.own: // heard since
		m.heardGrant(l)
	case m.Closed:
		m.forget(l)
	default:
		time.AfterFunc(l.TTL, func() {
			m.Mu.Lock()
			defer m.Exit()
			if l.State() == lock.Leaving && !l.releasing {
				m.forget(l)
			}
		})
	}
}

// forgetLeavers forgets those whose grants Close does not wait for.
func (m *Keeper) forgetLeavers() {
	for _, l := range m.tickets {
		if l.Detached {
			m.disown(l)
		}
		if l.State() == lock.Leaving && l.HasChosenValue() && !l.inFlight && !l.releasing {
			m.forget(l)
		}
	}
}
