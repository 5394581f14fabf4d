// Package congestion decides which requests a manager saves while requests queue up in Redis. It does no I/O, and has no clock.
//
// Every queue seems to stand still then, and the requests that get a standing queue going would keep Redis overloaded.
// But two late replies make an idle server seem congested too. So the more a saving may cost a caller, the more lag it needs.
package congestion

import "time"

// A Lag is how long the newest reply of a congested server took. It is 0 for any other server.
type Lag time.Duration

const (
	// SlowReply is the least time that a slow reply takes.
	SlowReply = 50 * time.Millisecond

	// LookupTimeout is how long a failing call waits for the name of its key's holder. It is the extra time that
	// WithWaitTimeout promises not to exceed, so it also bounds the release of several keys.
	LookupTimeout = 100 * time.Millisecond

	// heavyLag is the lag above which a holder may hear of a waiter one recheck later, and a moving queue is never watched.
	heavyLag = 150 * time.Millisecond

	// severeLag is the lag above which a few handovers outlast the usual time between two rechecks.
	severeLag = time.Second / 3

	// LongHold is how long one holder must keep a key for its queue to count as standing. Rechecks have cost as much as
	// the key's events by then. A notice that was left out follows after this time too, 2 s later than usual (G11).
	LongHold = 2500 * time.Millisecond

	// maxBackoff bounds what congestion adds to the pause between two votes.
	maxBackoff = time.Second

	// Claims pay again after freeStreak grants without a join, or from sharedBatch requests on, which share their commands.
	freeStreak  = 8
	sharedBatch = 16
)

func (l Lag) exceeds(d time.Duration) bool { return time.Duration(l) > d }

// IsCongested reports whether requests queue up at the server.
func (l Lag) IsCongested() bool { return l > 0 }

// ExpectsQueue reports whether to skip the claim and free.lua, each of which wastes a request on a key that has a queue.
// It takes the number of the manager's unanswered requests to the server.
func (l Lag) ExpectsQueue(joins RecentJoins, requests int) bool {
	return l.IsCongested() && joins.grantsSince < freeStreak && requests < sharedBatch
}

// PutsOffWatching reports whether to do without the events of a key, given how long one holder was seen to keep it and how
// long its first waiter has waited. A queue whose holders change may still crawl, if another program deletes the key after each.
func (l Lag) PutsOffWatching(heldFor, waited time.Duration) bool {
	return l.IsCongested() && heldFor < LongHold && (waited < LongHold || l.exceeds(heavyLag))
}

// PutsOffRecheck reports whether a key without events is rechecked only after LongHold.
func (l Lag) PutsOffRecheck(heldFor time.Duration) bool {
	return l.exceeds(severeLag) && heldFor < LongHold
}

// SkipsNotice reports whether a contention notice that is probably needless is left out, and not just put off.
func (l Lag) SkipsNotice() bool { return l.exceeds(heavyLag) }

// SkipsHolderLookup reports whether a wait that has timed out does without the holder's name, which would come too late.
func (l Lag) SkipsHolderLookup() bool { return l.exceeds(LookupTimeout) }

// VotesAgainFirst reports whether a quorum's waiter votes again before it subscribes. Each event would make all waiters vote.
func (l Lag) VotesAgainFirst() bool { return l.exceeds(SlowReply) }

// Backoff returns the longest that such a waiter adds to its pause, after a vote that took the given time.
func Backoff(vote time.Duration) time.Duration { return min(3*vote, maxBackoff) }

// BriefBackoff shortens a backoff so that a brief wait, of which the given time is left, still has room for two votes.
func BriefBackoff(backoff, vote, left time.Duration) time.Duration {
	return max(0, min(backoff, left-2*vote))
}

// IsBrief reports whether a wait with the given limit has no time for a whole backoff or a skipped notice. Its caller would
// miss a free key, or leave before the holder is told, however often it came back.
func IsBrief(limit time.Duration) bool { return limit < LongHold }

// RecentJoins tracks whether a manager's callers have lately had to queue at a server. The zero value assumes that they have.
type RecentJoins struct{ grantsSince int }

// RecordJoin records that a caller has joined a queue.
func (j *RecentJoins) RecordJoin() { j.grantsSince = 0 }

// RecordGrant records that a caller has got its key.
func (j *RecentJoins) RecordGrant() { j.grantsSince = min(j.grantsSince+1, freeStreak) }
