package lock

import "time"

const (
	// maxUnreached is how long a call may take that cannot even connect to a Redis that
	// was never heard from, and maxLosing to one that was.
	maxUnreached = 1800 * time.Millisecond
	maxLosing    = 5 * time.Second
)

// NoteReach takes in whether a waiter's attempt to reach Redis, so many nodes of a quorum
// that no majority is left, has failed for want of a connection. Such attempts may
// take long, as the client dials several times in each: a call that does not stand in the
// line, nor knows the key to be taken, fails in time all the same. reached tells whether
// anybody there was ever heard from. why returns the error of the call.
func (l *Tenure) NoteReach(reached, dial bool, now time.Time, why func(*Tenure) error) {
	m := l.book
	l.unreached = dial
	if !dial || l.failing || l.Agent.Progress().Waits || l.state != Waiting {
		return
	}
	l.failing = true
	limit := maxLosing
	if !reached {
		limit = maxUnreached
	}
	time.AfterFunc(max(l.Began.Add(limit).Sub(now), time.Millisecond), func() {
		m.Mu.Lock()
		defer m.Exit()
		if l.failing = false; l.state == Waiting && l.unreached && !l.Agent.Progress().Waits {
			l.SetFailure(why(l))
			l.Abandon(l.Failure())
		}
	})
}

// Reached records that the last attempt has come through to Redis.
func (l *Tenure) Reached() { l.unreached = false }
