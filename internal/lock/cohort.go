package lock

import (
	"slices"
	"time"

	"github.com/redislock/redislock/internal/fault"
)

// A Cohort is a group of this manager's readers that came to a key one after another while nothing could be sent for
// it. They ask for the key together: however many they are, Redis sees one tenure, with one place in the line and one
// lease.
//
// Invariants:
//   - The members stood next to each other in the line, and no request had been sent for any of them. No member joins
//     later. So none of them passes a writer.
//   - They ask for the same thing and get it at the same moment. So the shared lease ends when each member's would.
//   - Redis keeps the tenure as long as there are members. The last one to leave releases it.
//
// The members' own leases are kept here. If a process dies, the longest of them counts.
//
// A tenure that was re-entered has an open cohort: see WithReentry. So does a tenure that its caller hands over to
// others, which hold it one after another: see Relay. A Cohort is guarded by the manager's mutex.
type Cohort struct {
	Tenure  *Tenure   // what Redis has
	Relay   Relay     // nil: the members have the key together
	Open    bool      // the tenure has a caller of its own, besides the members
	Members []*Tenure // the members that wait or hold
	last    *Tenure   // the member that left last
	renews  *Tenure   // the re-entry for which the tenure is renewed; nil if it is for none, or for all

	losers   int  // how many members are Lost and were not unlocked yet
	lossTold bool // the tenure was lost, and its holders know that

	extends map[chan error]*Tenure // the member that each pending extension is for
}

// A Relay hands the tenure of a cohort from one member to the next. A Keeper that can do so without asking Redis
// implements it.
type Relay interface {
	Token() int64   // returns the fencing token of the member whose turn it is
	IsAsking() bool // reports whether Redis is being asked who follows
	Left(t *Tenure) // is told that a caller neither holds nor waits any more
	Dissolve()      // puts the waiting members back into the line

	// Forming returns a channel that is closed when Redis has first said who follows, and how long that should take at
	// most. The channel is nil if Redis has answered, or if somebody holds the lock.
	Forming() (<-chan struct{}, time.Duration)
}

// NewCohort returns a cohort without members. Its tenure is modeled on first, a waiting reader.
func NewCohort(first *Tenure) *Cohort {
	t := &Tenure{
		book: first.book, Key: first.Key, Options: first.Options, Value: first.Value, TTL: first.TTL,
		Seq: first.Seq, Began: first.Began, heapAt: -1,
	}
	t.Cohort = &Cohort{Tenure: t}
	return t.Cohort
}

// Add makes a tenure the last member.
func (c *Cohort) Add(t *Tenure) {
	t.Cohort, t.cohortAt = c, int32(len(c.Members))
	c.Members = append(c.Members, t)
}

// Dismiss removes a waiting member, which then goes on alone.
func (c *Cohort) Dismiss(t *Tenure) {
	c.removeInOrder(t)
	t.Cohort, t.cohortAt = nil, 0
}

// InRedis returns the tenure that Redis knows: the cohort's if t is a member, otherwise t itself.
func (t *Tenure) InRedis() *Tenure {
	if t.Cohort == nil {
		return t
	}
	return t.Cohort.Tenure
}

// IsCohort reports whether t is the tenure of a cohort and has no caller of its own.
func (t *Tenure) IsCohort() bool { return t.Cohort != nil && t.Cohort.Tenure == t && !t.Cohort.Open }

// IsMember reports whether the tenure of a cohort stands for t in Redis.
func (t *Tenure) IsMember() bool { return t.Cohort != nil && t.Cohort.Tenure != t }

// Members returns the members of the cohort whose tenure is t, or nil for any other tenure. The slice is a copy, so
// members may leave during a loop over it.
func (t *Tenure) Members() []*Tenure {
	if t.Cohort == nil || t.Cohort.Tenure != t {
		return nil
	}
	return slices.Clone(t.Cohort.Members)
}

// letIn passes the cohort's grant on to its members.
func (book *Book) letIn(c *Cohort, now time.Time) {
	book.Expect(len(c.Members))
	for _, t := range c.Tenure.Members() {
		if t.caller.ctx.Err() != nil {
			t.Abandon(fault.OfContext(t.caller.ctx, nil))
			continue
		}
		t.LetInOne(now)
	}
}

// LetInOne moves a member from waiting to held.
func (t *Tenure) LetInOne(now time.Time) {
	t.state = Held
	t.Token, t.ValidUntil = t.InRedis().Token, t.InRedis().ValidUntil
	if r := t.Cohort.Relay; r != nil {
		t.Token = r.Token()
	}
	t.caller.heedNoMore()
	t.answered() // it may be a TryLock
	t.caller.granted(now)
}

// leaveCohort removes a member that no longer waits or holds. The last one to leave releases the cohort's tenure.
func (t *Tenure) leaveCohort() {
	book := t.book
	if !t.IsMember() || t.cohortAt < 0 {
		return
	}
	c := t.Cohort
	if c.renews == t {
		c.passRenewalsOn()
	}
	if c.Relay != nil {
		c.removeInOrder(t)
		c.Relay.Left(t)
		return
	}
	last := c.Members[len(c.Members)-1]
	c.Members[t.cohortAt], last.cohortAt = last, t.cohortAt
	c.Members[len(c.Members)-1] = nil
	c.Members = c.Members[:len(c.Members)-1]
	t.cohortAt = -1
	if len(c.Members) > 0 || c.Open && !c.Tenure.left {
		return
	}
	c.last = t
	switch rest := t.Promised(); {
	case c.Tenure.state == Waiting:
		c.Tenure.Abandon(t.reason)
	case c.Tenure.state == Held && rest > 0: // the end of a lease is told a little early
		book.renewals.remove(c.Tenure)
		time.AfterFunc(rest, func() {
			book.Mu.Lock()
			defer book.Exit()
			if c.Tenure.state == Held && !book.Closed {
				c.Tenure.End()
			}
		})
	case c.Tenure.state == Held:
		c.Tenure.End()
	}
}

// removeInOrder takes a member out, and leaves the others in their order.
func (c *Cohort) removeInOrder(t *Tenure) {
	i := int(t.cohortAt)
	c.Members = slices.Delete(c.Members, i, i+1)
	for ; i < len(c.Members); i++ {
		c.Members[i].cohortAt = int32(i)
	}
	t.cohortAt = -1
}

// mirror copies the owner value, fencing token and mode of a cohort's tenure to its members.
func (t *Tenure) mirror() {
	for _, member := range t.Members() {
		member.Value = t.Value
		member.Token, member.Amend().Share = t.Token, t.Options.Share
	}
}

// await records which member an extension of the cohort's tenure is for: a member does not get a lease that another one
// asked for.
func (c *Cohort) await(answer chan error, t *Tenure) {
	if c.extends == nil {
		c.extends = make(map[chan error]*Tenure)
	}
	c.extends[answer] = t
}

// asker returns the tenure that asked for an extension; for a renewal, that is t itself. It is called once, when the
// answer arrives.
func (t *Tenure) asker(answer chan error) *Tenure {
	if t.Cohort == nil || answer == nil {
		return t
	}
	asker := t.Cohort.extends[answer]
	if asker == nil {
		return t
	}
	delete(t.Cohort.extends, answer)
	return asker
}

// prolonged extends the lease of t and of the members that the extension applies to.
func (t *Tenure) prolonged(asker *Tenure, validUntil time.Time) {
	t.Prolong(validUntil)
	if asker != t && !t.Cohort.Open {
		asker.Prolong(validUntil)
		return
	}
	for _, member := range t.Members() {
		if member.state == Held && t.Cohort.isRenewedFor(member) {
			member.Prolong(validUntil)
		}
	}
}

// IsAsking reports whether t is the tenure of a relay that is asking Redis which waiters follow.
func (t *Tenure) IsAsking() bool {
	return t.Cohort != nil && t.Cohort.Tenure == t && t.Cohort.Relay != nil && t.Cohort.Relay.IsAsking()
}

// IsFollowed reports whether a local waiter gets the key next.
func (t *Tenure) IsFollowed() bool {
	c := t.Cohort
	return c != nil && c.Relay != nil && slices.ContainsFunc(c.Members, func(other *Tenure) bool { return other.state == Waiting && !other.IsGuest() })
}

// IsFollowing reports whether the tenure was taken out of the line to get the key by local handover.
func (t *Tenure) IsFollowing() bool { return t.IsMember() && t.Cohort.Relay != nil }

// Held returns how many members hold the lock. In a relay that is at most one, and its re-entries.
func (c *Cohort) Held() (n int) {
	for _, t := range c.Members {
		if t.state == Held {
			n++
		}
	}
	return n
}

// Place returns the position of a waiter among the local waiters. It stops counting along the line at most+1.
func (t *Tenure) Place(most int) int {
	if t.Try {
		return 0
	}
	if t.IsFollowing() {
		return int(t.cohortAt) + 1 - t.Cohort.Held()
	}
	n := 1
	for before := t.InRedis().prev; before != nil && n <= most; before = before.prev {
		n++
	}
	return n
}

// LeaveRelay lets a holder go on with the key alone.
func (t *Tenure) LeaveRelay() {
	if c := t.Cohort; c != nil && c.Relay != nil && t.state != Waiting {
		c.Relay.Dissolve()
	}
}

// EndLostCohort releases what is left of the lost tenure of t's cohort, once every caller that held it has unlocked.
// Until then one of them may be using a grace period.
func (t *Tenure) EndLostCohort() {
	if c := t.Cohort; c.Tenure.state == Lost && c.losers == 0 && (!c.Open || c.Tenure.left) {
		c.lossTold = true
		c.Tenure.End()
	}
}
