package lock

import (
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// What is sent again after a failure, and for how long. The caller of everything here holds m.mu.

const (
	maxAttempts        = 4  // of a request that a caller waits for
	maxReleaseAttempts = 6  // of a release, before Unlock returns an error
	maxRefusals        = 20 // likewise, by a Redis that answers but is not ready
	maxClosingAttempts = 3  // likewise, by a manager that is closed

	// maxUnreached is how long a call may take that cannot even connect to a Redis that
	// was never heard from, and maxLosing to one that was.
	maxUnreached = 1800 * time.Millisecond
	maxLosing    = 5 * time.Second
)

// unreached takes in whether a waiter's attempt to reach Redis, so many nodes of a quorum
// that no majority is left, has failed for want of a connection. Such attempts may
// take long, as the client dials several times in each: a call that does not stand in the
// line, nor knows the key to be taken, fails in time all the same. reached tells whether
// anybody there was ever heard from.
func (m *Manager) unreached(l *Lock, reached, dial bool, now time.Time) {
	l.unreached = dial
	if !dial || l.failing || l.waits() || l.state != waiting {
		return
	}
	l.failing = true
	limit := maxLosing
	if !reached {
		limit = maxUnreached
	}
	time.AfterFunc(max(l.began.Add(limit).Sub(now), time.Millisecond), func() {
		m.mu.Lock()
		defer m.exit()
		if l.failing = false; l.state == waiting && l.unreached && !l.waits() {
			m.keeper.answersSoFar(l)
			m.abandon(l, l.extras().failure)
		}
	})
}

// waits tells that the lock was found taken, so that it is waited for.
func (l *Lock) waits() bool { return l.manager.keeper.waits(l) }

// tryAgain decides whether an op that failed unsettled is sent once more, and
// prepares it for that.
func (m *Manager) tryAgain(o *op, err error, now time.Time) bool {
	if o.lock != nil && m.terms.single { // the nodes of a quorum say more together
		o.lock.setExtras().failure = err
	}
	if m.closed {
		return m.triesAgainClosed(o)
	}
	return o.kind.tryAgain(m, o, err, now)
}

// releaseAttempts returns how often a release is tried before Unlock is told that it fails.
func (o *op) releaseAttempts() int32 {
	if o.failure.Refused() {
		return maxRefusals
	}
	return maxReleaseAttempts
}

// mayBeLeased tells whether what a release has failed to remove may still be there. Of a lock
// that was never held nobody knows when an attempt of its own has taken the key, if any did:
// it was before the first release.
func (o *op) mayBeLeased(now time.Time) bool {
	if o.lock.token != 0 {
		return now.Before(o.lock.validUntil)
	}
	return o.since.IsZero() || now.Sub(o.since) < o.lock.ttl
}

// triesAgainClosed tells whether a manager that is closed sends a request again: a release,
// a few times while Close goes on, and after that for one who waits in Unlock as often as ever.
func (m *Manager) triesAgainClosed(o *op) bool {
	switch {
	case !o.releases():
		return false
	case m.hasClosed():
		return o.lock.unlocking && o.attempts < o.releaseAttempts()
	}
	return o.failure != protocol.Unsent && o.attempts < maxClosingAttempts
}

// maxReplicaTime is for how long one who does not stand in a line, and whose context
// sets no time, is refused by a replica before he is told so. A failover takes less; the
// address of a replica stays what it is.
const maxReplicaTime = 10 * time.Second

// maySoonBeServed tells whether to wait for servers that are changing their parts: all
// do so that have refused a call from the start. TryLock has a timer of its own.
func (o *op) maySoonBeServed(now time.Time) bool {
	refusedFor := now.Sub(o.since)
	switch o.failure {
	case protocol.Elsewhere, protocol.Changing, protocol.Replica:
		_, bounded := o.lock.ctx.Deadline()
		return bounded || o.failure != protocol.Replica || refusedFor < maxReplicaTime
	}
	return false
}
