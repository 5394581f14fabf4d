package lock

import (
	"errors"
	"net"
	"time"
)

const (
	// firstConnectTimeout is how long a call may take if it cannot connect to a server that has never answered. reconnectTimeout is
	// the limit if the server has answered before.
	firstConnectTimeout = 1800 * time.Millisecond
	reconnectTimeout    = 5 * time.Second
)

// RecordDialResult records, as dial, whether a waiter's attempt failed because it could not connect to Redis (in a quorum: to
// so many nodes that no majority is left). Such attempts can be slow, because the client dials several times in each. A
// timer makes sure that the call still fails in time, unless it stands in the line or knows that the key is taken.
// reached says whether any server has ever answered. giveUp abandons the waiter, and those that it holds back.
func (l *Lease) RecordDialResult(reached, dial bool, now time.Time, giveUp func(*Lease)) {
	l.dialFailed = dial
	if !dial || l.dialTimerSet || l.Driver.Progress().Waits || l.state != Waiting {
		return
	}
	l.dialTimerSet = true
	limit := reconnectTimeout
	if !reached {
		limit = firstConnectTimeout
	}
	l.table.Mu.After(max(l.Began.Add(limit).Sub(now), time.Millisecond), func() {
		if l.dialTimerSet = false; l.state == Waiting && l.dialFailed && !l.Driver.Progress().Waits {
			giveUp(l)
		}
	})
}

// RecordConnected records that the last attempt has come through to Redis.
func (l *Lease) RecordConnected() { l.dialFailed = false }

// couldNotConnect reports whether a lease has failed for want of a connection: its time was up, or, with a client that
// dials quickly, its attempts were. An error with several causes does not count, as a quorum can do without some nodes.
func (l *Lease) couldNotConnect() bool {
	for err := l.reason; err != nil; err = errors.Unwrap(err) {
		if failure, ok := err.(*net.OpError); ok && failure.Op == "dial" { //nolint:errorlint // see above
			return true
		}
	}
	return l.dialFailed
}
