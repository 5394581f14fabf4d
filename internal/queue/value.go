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
func (t *ticket) mayOwn() bool { return t.own || !t.HasChosenValue() }

// spares tells that a release, if it is sent now, leaves the key alone even where that has
// the lock's value. One that is of nobody else is never spared. One of the caller's choice
// may be another's as soon as the lease is over that the lock had, or may have got from
// an attempt of its own; so a release that comes late, whatever has held it up, says
// so. The caller holds the mutex, as for all here.
func (o *op) spares(now time.Time) bool {
	t := o.lock
	return t.HasChosenValue() && (!t.own || t.HasOutlived(o.Since, now))
}

// heardGrant: a waiter here was made the holder. One with a chosen value that has left
// the line meanwhile gives the key back.
func (k *Keeper) heardGrant(t *ticket) {
	if t.Token != 0 {
		return // it was held: the message came twice
	}
	t.own = true
	if t.State() == lock.Leaving && t.HasChosenValue() {
		t.trace = true
		t.doubt = t.inFlight // it is not what that will be answered
		k.cleanUp(t)
	}
}

// hasCrossed tells that a waiter, which was made the holder at that time of the server's
// clock, has been seen in line since. One with a random value has lost the key again in
// between, as it would have found its value there. One with a chosen value may have found
// it, and taken it for another's, as it had not heard of the grant: it asks once more,
// unless that lease is over.
//
// One who follows another here was taken out of the line while that one had the key. What has granted it to him was before that.
func (k *Keeper) hasCrossed(t *ticket, server time.Duration) bool {
	if t.IsFollowing() {
		return true
	}
	if !t.isOf(t.line.slot) || server >= t.asOf {
		return false
	}
	if t.HasChosenValue() && t.asOf-server < t.TTL {
		k.heardGrant(t)
		k.confirm(t)
	}
	return true
}

// wasGranted notes when, by the server's clock, the key was last the lock's.
func (t *ticket) wasGranted(sent time.Time, server time.Duration) {
	if t.State() == lock.Held && server > t.asOf {
		t.wasSeen(sent, server)
	}
}

// hasLost tells that the key was another's after the lock was granted, or free, as the answer to a request says that
// crossed the grant: hasCrossed, the other way round.
func (t *ticket) hasLost(o *op, r protocol.AcquireReply) bool {
	trust := &t.line.slot.trust
	if t.State() != lock.Held || t.asOf == 0 || r.Server <= t.asOf || t.epoch != trust.epoch || o.Sent.Before(trust.doubted) || t.IsVoid(o.Sent) {
		return false
	}
	return r.Held && r.Absent || !r.Held && r.Holder != t.Value
}

// leftBehind takes in that the key has the value of a waiter that has left the line,
// and that this waiter does not know of any grant. If there is one, it is on its way
// here, and is waited for; else the key is another's, who goes by the same value.
func (k *Keeper) leftBehind(t *ticket) {
	t.AnswerUnlock(nil)
	t.releasing, t.trace, t.joined = false, false, false
	k.named.Remove(t.Tenure) // others may use the value
	switch {
	case t.own: // heard since
		k.heardGrant(t)
	case k.Closed:
		k.forget(t)
	default:
		time.AfterFunc(t.TTL, func() {
			k.Mu.Lock()
			defer k.Exit()
			if t.State() == lock.Leaving && !t.releasing {
				k.forget(t)
			}
		})
	}
}

// forgetLeavers forgets those whose grants Close does not wait for.
func (k *Keeper) forgetLeavers() {
	for _, t := range k.tickets {
		if t.Detached {
			k.disown(t)
		}
		if t.State() == lock.Leaving && t.HasChosenValue() && !t.inFlight && !t.releasing {
			k.forget(t)
		}
	}
}
