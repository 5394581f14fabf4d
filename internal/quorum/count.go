package quorum

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/protocol"
)

// An Answer is that of one node.
type Answer struct {
	Verdict   protocol.Verdict
	Token     int64         // for Yes: a token that the node's fence has reached
	Remaining time.Duration // for No, and for Yes to an extension: the key's remaining lease
	Holder    string        // for No: the owner value in the key
	Rival     string        // for Yes: see vote.lua
	Polled    bool          // for Yes and No: a manager polls for the key
	Err       error         // for None: the reason
}

// A Count holds the answers to one vote, on a lock or on an extension.
type Count struct {
	Majority int
	Answers  []Answer      // by node
	Began    time.Time     // before anything was sent
	TTL      time.Duration // of the lock
	Left     time.Duration // what remains of the lease being extended; for a new lock, TTL
	Token    int64         // the one proposed; once a majority has agreed, the lock's
	Agreed   bool          // a majority has agreed, and has to confirm the token
	Lost     bool          // no majority can agree any more
}

const (
	// MaxTimeout bounds Timeout.
	MaxTimeout = 250 * time.Millisecond

	// MaxPatience bounds how long a vote waits for a majority to answer.
	MaxPatience = time.Second
)

// Timeout returns how long a node may take to answer before the rest decide
// without it: far less than the lease, whatever the client's time-outs are.
func Timeout(ttl time.Duration) time.Duration {
	return min(max(ttl/10, min(ttl/3, 10*time.Millisecond)), MaxTimeout)
}

// Patience returns how long an undecided vote waits for the nodes. It is a third of the lease, so that a lease of a few
// round trips is enough. For an extension it is a third of the remaining lease, which leaves time for another try.
func (c *Count) Patience() time.Duration { return min(c.TTL/3, c.Left/3, MaxPatience) }

// IsPatient reports whether an undecided vote should keep waiting. A majority that has agreed gets the same time again
// to confirm the token.
func (c *Count) IsPatient(now time.Time) bool {
	if c.Agreed {
		return now.Sub(c.Began) < 2*c.Patience()
	}
	return now.Sub(c.Began) < c.Patience()
}

// Tally returns how many nodes agree, including on the token, and how many are undecided.
func (c *Count) Tally() (sure, undecided int) {
	for i, a := range c.Answers {
		switch {
		case c.IsPending(i):
			undecided++
		case a.Verdict == protocol.Yes:
			sure++
		}
	}
	return sure, undecided
}

// IsPending reports whether the vote is still waiting for the node's answer.
func (c *Count) IsPending(node int) bool {
	a := c.Answers[node]
	return a.Verdict == protocol.Open || !c.Lost && a.Verdict == protocol.Yes && c.Agreed && a.Token < c.Token
}

// Agree records that a majority has agreed. The token is above that of every earlier holder, as the two majorities
// share at least one node.
func (c *Count) Agree() {
	c.Agreed, c.Token = true, 0
	for _, a := range c.Answers {
		if a.Verdict == protocol.Yes {
			c.Token = max(c.Token, a.Token)
		}
	}
}

// Winner reports whether another lock has a majority, and returns its owner value.
func (c *Count) Winner() (holder string, taken bool) {
	for _, a := range c.Answers {
		count := 0
		for _, b := range c.Answers {
			if a.Verdict == protocol.No && b.Verdict == protocol.No && a.Holder == b.Holder {
				count++
			}
		}
		if count >= c.Majority {
			return a.Holder, true
		}
	}
	return "", false
}

// LeaseOf returns how long holder will keep its majority, according to the nodes' answers.
func (c *Count) LeaseOf(holder string) time.Duration {
	var leases []time.Duration
	for _, a := range c.Answers {
		if a.Verdict == protocol.No && a.Holder == holder {
			leases = append(leases, protocol.ComparableLease(a.Remaining))
		}
	}
	slices.SortFunc(leases, func(a, b time.Duration) int { return cmp.Compare(b, a) })
	return leases[c.Majority-1]
}

// Answered returns how many nodes have said yes or no.
func (c *Count) Answered() (n int) {
	for _, a := range c.Answers {
		if a.Err == nil && (a.Verdict == protocol.Yes || a.Verdict == protocol.No) {
			n++
		}
	}
	return n
}

// HasSilent reports whether some node has not answered in time, and has said nothing that would make it useless to ask
// again.
func (c *Count) HasSilent() bool {
	return slices.ContainsFunc(c.Answers, func(a Answer) bool { return a.Err == errs.ErrNoAnswer }) //nolint:errorlint // it is that very one
}

// NoMajority says why too few nodes have answered. unreached returns why a node could not be connected to, or nil.
func (c *Count) NoMajority(unreached func(node int) error) (reasons []error) {
	text := fmt.Sprintf("no majority: %d of %d nodes answered", c.Answered(), len(c.Answers))
	if c.HasSilent() {
		text += fmt.Sprintf(" within %v, as a ttl of %v wants it", max(Timeout(c.TTL), c.Patience()).Round(time.Millisecond), c.TTL)
	}
	return c.withFailures(text, unreached)
}

// NoWinner says why nobody has won a vote to which a majority has answered. unreached is as for NoMajority.
func (c *Count) NoWinner(unreached func(node int) error) (reasons []error) {
	free, _ := c.Tally()
	return c.withFailures(fmt.Sprintf("nobody has won the vote: the key was free on %d of %d nodes, and nobody is known to have a majority",
		free, len(c.Answers)), unreached)
}

// withFailures returns text as an error, followed by the failure of each node.
func (c *Count) withFailures(text string, unreached func(node int) error) (reasons []error) {
	reasons = []error{errors.New(text)}
	for i, a := range c.Answers {
		err := a.Err
		if dial := unreached(i); a.Verdict != protocol.Yes && a.Verdict != protocol.No && dial != nil {
			err = dial // this is more informative than a time-out
		}
		if err != nil {
			reasons = append(reasons, fmt.Errorf("node %d of %d: %w", i+1, len(c.Answers), err))
		}
	}
	return reasons
}
