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

// An Answer is one node's answer to a vote.
type Answer struct {
	Verdict   protocol.Verdict
	Token     int64         // for Yes: a value that the node's fencing counter has reached
	Remaining time.Duration // for No, and for Yes to an extension: the key's remaining lease
	Holder    string        // for No: the owner value in the key
	Rival     string        // for Yes: the manager that the node refused last, if any
	Polled    bool          // for Yes and No: a manager polls for the key
	Err       error         // for None: why the node gave no vote
}

// A Count holds the answers to one vote, on a lock or on an extension.
type Count struct {
	Majority  int
	Answers   []Answer      // by node
	Began     time.Time     // a time before the vote's first request was sent
	TTL       time.Duration // the lock's TTL
	LeaseLeft time.Duration // what remains of the lease being extended; for a new lock, TTL
	IsRenewal bool          // the vote is on an extension that no caller waits for
	Token     int64         // the proposed token; once a majority has agreed, the lock's token
	Agreed    bool          // a majority has agreed, and has to confirm the token
	Lost      bool          // no majority can agree any more
}

const (
	// MaxTimeout bounds Timeout.
	MaxTimeout = 250 * time.Millisecond

	// MaxWait bounds how long a vote waits for a majority to answer.
	MaxWait = time.Second

	// maxRenewalWait replaces MaxWait for a renewal, where giving up on a slow majority would cost the lock. It is as
	// long as a connection waits for a reply.
	maxRenewalWait = 5 * time.Second
)

// Timeout returns how long a node may take to answer before the other nodes decide without it. The result is far less
// than the lease, whatever the client's timeouts are.
func Timeout(ttl time.Duration) time.Duration {
	return min(max(ttl/10, min(ttl/3, 10*time.Millisecond)), MaxTimeout)
}

// WaitLimit returns how long an undecided vote waits for the nodes: a third of the lease, so that a lease of a few
// round trips is enough. For an extension it is a third of the remaining lease, which leaves time for a retry.
func (c *Count) WaitLimit() time.Duration {
	most := MaxWait
	if c.IsRenewal {
		most = maxRenewalWait
	}
	return min(c.TTL/3, c.LeaseLeft/3, most)
}

// KeepsWaiting reports whether an undecided vote should keep waiting. A majority that has agreed gets the same time again
// to confirm the token.
func (c *Count) KeepsWaiting(now time.Time) bool {
	if c.Agreed {
		return now.Sub(c.Began) < 2*c.WaitLimit()
	}
	return now.Sub(c.Began) < c.WaitLimit()
}

// Tally returns how many nodes agree, including on the token, and how many are undecided.
func (c *Count) Tally() (agreed, undecided int) {
	for i, a := range c.Answers {
		switch {
		case c.IsPending(i):
			undecided++
		case a.Verdict == protocol.Yes:
			agreed++
		}
	}
	return agreed, undecided
}

// IsPending reports whether the vote is still waiting for the node's answer.
func (c *Count) IsPending(node int) bool {
	a := c.Answers[node]
	owesConfirmation := c.Agreed && a.Verdict == protocol.Yes && a.Token < c.Token
	return a.Verdict == protocol.Open || (owesConfirmation && !c.Lost)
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

// MetOlderKey reports whether the node has refused because of a key that no undecided vote with the same TTL can have set.
func (c *Count) MetOlderKey(node int) bool {
	a := c.Answers[node]
	return a.Verdict == protocol.No && (c.TTL-a.Remaining).Abs() > c.WaitLimit()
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

// HasTimeout reports whether some node has timed out, as opposed to answering with an error.
func (c *Count) HasTimeout() bool {
	//nolint:errorlint // only the sentinel itself counts
	return slices.ContainsFunc(c.Answers, func(a Answer) bool { return a.Err == errs.ErrNoAnswer })
}

// NoMajorityErrors explains why too few nodes have answered. dialError returns a node's connection error, or nil.
func (c *Count) NoMajorityErrors(dialError func(node int) error) (reasons []error) {
	text := fmt.Sprintf("no majority: %d of %d nodes answered", c.Answered(), len(c.Answers))
	if c.HasTimeout() {
		text += fmt.Sprintf(" within %v, the limit for a ttl of %v", max(Timeout(c.TTL), c.WaitLimit()).Round(time.Millisecond), c.TTL)
	}
	return c.withNodeErrors(text, dialError)
}

// NoWinnerErrors explains why nobody has won a vote that a majority has answered. dialError returns a node's connection
// error, or nil.
func (c *Count) NoWinnerErrors(dialError func(node int) error) (reasons []error) {
	free, _ := c.Tally()
	return c.withNodeErrors(fmt.Sprintf("nobody has won the vote: the key was free on %d of %d nodes, and nobody is known to have a majority",
		free, len(c.Answers)), dialError)
}

// withNodeErrors returns text as an error, followed by the failure of each node.
func (c *Count) withNodeErrors(text string, dialError func(node int) error) (reasons []error) {
	reasons = []error{errors.New(text)}
	for i, a := range c.Answers {
		err := a.Err
		if dial := dialError(i); a.Verdict != protocol.Yes && a.Verdict != protocol.No && dial != nil {
			err = dial // more informative than a timeout
		}
		if err != nil {
			reasons = append(reasons, fmt.Errorf("node %d of %d: %w", i+1, len(c.Answers), err))
		}
	}
	return reasons
}
