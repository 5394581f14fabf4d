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
func (t *Tenure) NoteReach(reached, dial bool, now time.Time, why func(*Tenure) error) {
	book := t.book
	t.unreached = dial
	if !dial || t.failing || t.Agent.Progress().Waits || t.state != Waiting {
		return
	}
	t.failing = true
	limit := maxLosing
	if !reached {
		limit = maxUnreached
	}
	time.AfterFunc(max(t.Began.Add(limit).Sub(now), time.Millisecond), func() {
		book.Mu.Lock()
		defer book.Exit()
		if t.failing = false; t.state == Waiting && t.unreached && !t.Agent.Progress().Waits {
			t.SetFailure(why(t))
			t.Abandon(t.Failure())
		}
	})
}

// Reached records that the last attempt has come through to Redis.
func (t *Tenure) Reached() { t.unreached = false }
