package quorum

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/polling"
	"github.com/redislock/redislock/internal/protocol"
)

// A Contest is what a manager knows about its competitors for a key.
type Contest struct {
	FreeAt  []time.Time // when each node's key is free, as far as is known; zero: unknown
	FreedAt []time.Time // when an event last reported the key free on each node
	Hears   []bool      // whether the manager is subscribed to the key's events on each node
	Again   bool        // events began to arrive during a vote

	Polls  bool      // this manager polls, as too few nodes send it events
	PollAt time.Time // when it began to poll
	Polled bool      // some waiter, of this manager or another, polls
	Holder string    // the owner value last known to have a majority
	Since  time.Time // when that value was first seen

	Interval time.Duration // of WithPolling; 0 without
	Turns    polling.Turns // with WithPolling

	Window  time.Duration // the minimum range of the random delays: see Spread
	RivalAt time.Time     // when somebody else was last known to want the key
	Yield   time.Time     // until when other managers go first

	turnBegan time.Time // when this manager got the key from another
	turnHolds int       // how many of its callers have had the key since
}

const (
	minWindow = 700 * time.Microsecond
	maxWindow = 50 * time.Millisecond // unless votes take long

	// maxSplitWindow applies when votes are slow, or when nobody wins again and again, as when keys were left on some
	// nodes and other nodes are down.
	maxSplitWindow = 500 * time.Millisecond

	// A manager's turn lasts for maxTurnHolds of its callers, or for maxTurn. Passing the key to another manager takes a
	// random delay, which would dominate short holds.
	maxTurnHolds = 4
	maxTurn      = 10 * time.Millisecond

	// minPoll and maxPoll bound the average polling interval of a manager that receives no release events.
	minPoll = 10 * time.Millisecond
	maxPoll = 100 * time.Millisecond
)

// NewContest returns the Contest for a key about which nothing is known yet. interval is that of WithPolling, or 0.
func NewContest(nodes int, interval time.Duration) *Contest {
	return &Contest{
		FreeAt: make([]time.Time, nodes), FreedAt: make([]time.Time, nodes), Hears: make([]bool, nodes),
		Interval: interval, Window: minWindow,
	}
}

// pollEvery returns the polling interval of a manager that receives no release events. It grows with the time for which
// the key has been held, so both the delay after a release and the cost of polling are a fraction of the hold time. All
// managers compute about the same interval, as they all saw the holder arrive.
func (c *Contest) pollEvery(now time.Time) time.Duration {
	return max(minPoll, min(now.Sub(c.Since)/2, maxPoll))
}

// Spread returns the range from which random delays are drawn. If a manager polls, the range covers its polling
// interval, so that managers that learn of a release at once are no more likely to win than it is.
func (c *Contest) Spread(now time.Time) time.Duration {
	if c.Polled {
		return max(c.Window, c.pollEvery(now))
	}
	return c.Window
}

// Delay returns a random delay before a try.
func (c *Contest) Delay(now time.Time) time.Duration { return rand.N(c.Spread(now)) }

// Saw records who holds the key, and whether any manager polls for it.
func (c *Contest) Saw(holder string, v *Count, now time.Time) {
	if c.Holder != holder {
		c.Holder, c.Since = holder, now
	}
	c.Polled = slices.ContainsFunc(v.Answers, func(a Answer) bool { return a.Polled })
}

// SawRival records that somebody else wants the key.
func (c *Contest) SawRival(now time.Time) { c.RivalAt = now }

// Won records that a caller of this manager has got the key.
func (c *Contest) Won(now time.Time) {
	if c.turnHolds++; c.turnHolds == 1 {
		c.turnBegan = now
	}
}

// HasTurn reports whether the next caller of this manager may follow a release at once, although others want the key.
func (c *Contest) HasTurn(now time.Time) bool {
	return c.turnHolds < maxTurnHolds && now.Sub(c.turnBegan) < maxTurn
}

// GiveWay ends this manager's turn, and lets the others go first.
func (c *Contest) GiveWay(now time.Time) {
	c.Yield, c.turnHolds = now.Add(c.Spread(now)+c.Delay(now)), 0
}

// SetHears records whether the key's events are subscribed to on a node.
func (c *Contest) SetHears(node int, hears bool) { c.Hears[node] = hears }

// Freed records an event that says that the key is free on a node.
func (c *Contest) Freed(node int, now time.Time) { c.FreeAt[node], c.FreedAt[node] = now, now }

// Taken records an event that says that the key has a new lease on a node.
func (c *Contest) Taken(node int) { c.FreeAt[node], c.FreedAt[node] = time.Time{}, time.Time{} }

// VoteAgain has the vote under way followed by another at once, as a release may have been missed.
func (c *Contest) VoteAgain() { c.Again = true }

// Calm narrows the window after a vote that somebody won.
func (c *Contest) Calm() { c.Window = max(c.Window/2, minWindow) }

// Learn records the answers to a lost vote, and returns when to try again. splits is the number of consecutive votes
// that nobody won, including this one. heard is the number of nodes that deliver the key's events.
func (c *Contest) Learn(v *Count, splits, heard int, now time.Time) time.Time {
	c.turnHolds = 0
	for i, a := range v.Answers {
		switch {
		case a.Verdict == protocol.Yes, a.Verdict == protocol.No && c.FreedAt[i].After(v.Began):
			c.FreeAt[i] = now
		case a.Verdict == protocol.No && a.Remaining >= 0:
			c.FreeAt[i] = now.Add(a.Remaining + time.Millisecond)
		default:
			c.FreeAt[i] = time.Time{}
		}
	}
	if c.Again {
		c.Again = false
		return now
	}
	if _, taken := v.Winner(); !taken {
		// Overlapping votes split the nodes, so the delays have to be longer than a vote. A vote that took very long
		// was held up by something else.
		took := min(now.Sub(v.Began), maxSplitWindow/4)
		c.Window = min(2*max(c.Window, took), max(maxWindow, min(8*took, maxSplitWindow)))
		most := c.Window << max(0, min(splits, 12)-8)
		return now.Add(rand.N(min(most, maxSplitWindow)))
	}
	c.Calm()
	at := now.Add(time.Second)
	polled := c.Polls
	if c.Polls = heard < v.Majority; c.Polls {
		if !polled {
			c.PollAt = now
		}
		every := c.pollEvery(now)
		at = now.Add(every/2 + rand.N(every))
	}
	if c.Interval > 0 {
		at = now.Add(polling.Next(c.Interval, -1))
	}
	if free := c.MajorityFree(v.Majority); !free.IsZero() && free.Before(at) {
		if free.Before(now) {
			free = now
		}
		at = free.Add(c.Delay(now))
	}
	return at
}

// MajorityFree returns when the key will be free on a majority of nodes, or the zero time if that is unknown.
func (c *Contest) MajorityFree(majority int) time.Time {
	var known []time.Time
	for _, at := range c.FreeAt {
		if !at.IsZero() {
			known = append(known, at)
		}
	}
	if len(known) < majority {
		return time.Time{}
	}
	slices.SortFunc(known, time.Time.Compare)
	return known[majority-1]
}
