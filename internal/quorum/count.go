package quorum

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/protocol"
)

// An Answer is that of one node.
type Answer struct {
	Verdict protocol.Verdict
	Token   int64         // yes: the node's fence has reached it
	Lease   time.Duration // no; yes to an extension: what the key has left
	Holder  string        // no: whose value the key has
	Rival   string        // yes: see vote.lua
	Polled  bool          // of a yes and of a no: somebody asks for the key again and again
	Err     error         // none: why
}

// A Count has the answers to one vote: for a lock, or on a longer lease.
type Count struct {
	Majority int
	Answers  []Answer      // by node
	Began    time.Time     // before anything was sent
	TTL      time.Duration // of the lock
	Left     time.Duration // of a lease that is to be longer; for a new lock, TTL
	Token    int64         // the one proposed; once a majority has agreed, the lock's
	Agreed   bool          // a majority has, and is to confirm the token
	Lost     bool          // no majority can agree any more
}

const (
	// MaxTimeout bounds Timeout.
	MaxTimeout = 250 * time.Millisecond

	// MaxPatience bounds that.
	MaxPatience = time.Second
)

// Timeout returns how long a node may take to answer before the rest decide
// without it: far less than the lease, whatever the client's time-outs are.
func Timeout(ttl time.Duration) time.Duration {
	return min(max(ttl/10, min(ttl/3, 10*time.Millisecond)), MaxTimeout)
}

// patience returns how long a vote waits where too few have answered to make a majority: a third of the lease, so that a
// lease of a few round trips is enough. Of one that is to be extended it is a third of what is left, as there has to be time for another
// try.
func (c *Count) patience() time.Duration { return min(c.TTL/3, c.Left/3, MaxPatience) }

// IsPatient reports whether the vote goes on without a majority. One that has agreed is given the same time once more
// to confirm the token.
func (c *Count) IsPatient(now time.Time) bool {
	if sure, _ := c.Tally(); c.Agreed && sure < c.Majority {
		return now.Sub(c.Began) < 2*c.patience()
	}
	return c.Answered() < c.Majority && now.Sub(c.Began) < c.patience()
}

// Tally returns how many nodes agree, to the token too, and how many may yet.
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

// IsPending reports whether a node's answer is waited for.
func (c *Count) IsPending(node int) bool {
	a := c.Answers[node]
	return a.Verdict == protocol.Open || !c.Lost && a.Verdict == protocol.Yes && c.Agreed && a.Token < c.Token
}

// Agree takes in that a majority has agreed. The token is above that of every earlier holder, as one node at least had
// part in both.
func (c *Count) Agree() {
	c.Agreed, c.Token = true, 0
	for _, a := range c.Answers {
		if a.Verdict == protocol.Yes {
			c.Token = max(c.Token, a.Token)
		}
	}
}

// Winner tells whether another has a majority, and whose value that is.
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

// LeaseOf returns for how long one who has a majority keeps it, as the nodes answered.
func (c *Count) LeaseOf(holder string) time.Duration {
	var leases []time.Duration
	for _, a := range c.Answers {
		if a.Verdict == protocol.No && a.Holder == holder {
			leases = append(leases, protocol.Endless(a.Lease))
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

// HasSilent reports that a node has not answered in time, and said nothing that would
// make it useless to ask again.
func (c *Count) HasSilent() bool {
	return slices.ContainsFunc(c.Answers, func(a Answer) bool { return a.Err == fault.ErrNoAnswer }) //nolint:errorlint // it is that very one
}

// NoMajority says why too few nodes have answered. unreached returns why a node could not be connected to, or nil.
func (c *Count) NoMajority(unreached func(node int) error) (reasons []error) {
	text := fmt.Sprintf("no majority: %d of %d nodes answered", c.Answered(), len(c.Answers))
	if c.HasSilent() {
		text += fmt.Sprintf(" within %v, as a ttl of %v wants it", max(Timeout(c.TTL), c.patience()).Round(time.Millisecond), c.TTL)
	}
	reasons = []error{errors.New(text)}
	for i, a := range c.Answers {
		err := a.Err
		if dial := unreached(i); a.Verdict != protocol.Yes && a.Verdict != protocol.No && dial != nil {
			err = dial // the time it took says less
		}
		if err != nil {
			reasons = append(reasons, fmt.Errorf("node %d of %d: %w", i+1, len(c.Answers), err))
		}
	}
	return reasons
}
