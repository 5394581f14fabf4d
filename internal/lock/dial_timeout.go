package lock

import (
	"errors"
	"net"
	"time"
)

const (
	// firstConnectTimeout is how long a call may take if it cannot connect to a server that has never answered.
	// reconnectTimeout is how long a call may take if it cannot connect to a server that has answered before.
	firstConnectTimeout = 1800 * time.Millisecond
	reconnectTimeout    = 5 * time.Second
)

// RecordDialResult records whether a waiter's attempt failed because it could not connect to Redis (in a quorum: to a
// majority). Such attempts can be slow, because the client dials several times in each. So a timer fails the call in
// time, unless the waiter is in the queue or knows that the key is taken. everConnected says whether any server has
// ever answered. giveUp abandons the waiter, and the waiters held back behind it.
func (l *Lease) RecordDialResult(everConnected, failed bool, now time.Time, giveUp func(*Lease)) {
	l.dialFailed = failed
	if l.dialTimerSet || !l.waitsToConnect() {
		return
	}
	l.dialTimerSet = true
	limit := reconnectTimeout
	if !everConnected {
		limit = firstConnectTimeout
	}
	l.table.Mu.After(max(l.Began.Add(limit).Sub(now), time.Millisecond), func() {
		l.dialTimerSet = false
		if l.waitsToConnect() {
			giveUp(l)
		}
	})
}

func (l *Lease) waitsToConnect() bool {
	return l.state == Waiting && l.dialFailed && !l.Driver.Progress().Waits
}

// RecordConnected records that the latest attempt has reached Redis.
func (l *Lease) RecordConnected() { l.dialFailed = false }

// couldNotConnect reports whether a lease failed because it could not connect: it timed out, or it used up its
// attempts. An error with several causes does not count, because a quorum can do without some nodes.
func (l *Lease) couldNotConnect() bool {
	for err := l.reason; err != nil; err = errors.Unwrap(err) {
		if failure, ok := err.(*net.OpError); ok && failure.Op == "dial" { //nolint:errorlint // skips joined errors
			return true
		}
	}
	return l.dialFailed
}
