package lock

import (
	"slices"
	"time"

	"github.com/redislock/redislock/internal/fault"
)

// A Cohort is readers of this manager who came to a key one after another while nothing could
// be sent for it. They ask for it together: Redis has one lock of them, with one place in the
// line and one lease, however many they are.
//
// Invariants:
//   - Its members stood next to each other in the line, and none was sent before. Nobody comes in
//     later. So none of them passes a writer.
//   - They want the same, and get it at the same moment. So their one lease ends when the lease of
//     each would.
//   - Redis has the lock for as long as there are members: the last to leave gives it back.
//
// The members' own leases are kept here. If a process dies, the longest of them counts.
//
// A Tenure that was entered again is the lock of an open cohort: see WithReentry. So is one that is passed
// on from its caller to others, who have it one after another: see relay. Guarded by the manager's mutex.
type Cohort struct {
	Tenure  *Tenure   // what Redis has
	Relay   Relay     // nil: the members have the key together
	Open    bool      // somebody outside has it as well; else it is of the members alone
	Members []*Tenure // who wait, or read
	last    *Tenure   // who left last
	renews  *Tenure   // for whom alone an open one is renewed; nil: for nobody, or all

	extends map[chan error]*Tenure // whose call of Extend an answer is for
}

// A Relay hands the tenure of a cohort from one member to the next. A Keeper that can do so without asking Redis
// implements it.
type Relay interface {
	Token() int64   // returns the fencing token of the member whose turn it is
	IsAsking() bool // reports whether Redis is being asked who follows
	Left(t *Tenure) // is told that a caller neither holds nor waits any more
	Dissolve()      // puts the waiting members back into the line
}

// NewCohort returns a cohort without members, whose tenure is like that of a reader that waits.
func NewCohort(first *Tenure) *Cohort {
	t := &Tenure{
		book: first.book, Key: first.Key, Options: first.Options, Value: first.Value, TTL: first.TTL,
		Seq: first.Seq, Began: first.Began, heapAt: -1, holdAt: -1,
	}
	t.Cohort = &Cohort{Tenure: t}
	return t.Cohort
}

// Add makes a tenure the last member.
func (c *Cohort) Add(t *Tenure) {
	t.Cohort, t.cohortAt = c, int32(len(c.Members))
	c.Members = append(c.Members, t)
}

// Dismiss takes a waiting member out, which goes on alone.
func (c *Cohort) Dismiss(t *Tenure) {
	c.removeInOrder(t)
	t.Cohort, t.cohortAt = nil, 0
}

// InRedis returns the lock that Redis has: that of a cohort for its members, else l itself.
func (t *Tenure) InRedis() *Tenure {
	if t.Cohort == nil {
		return t
	}
	return t.Cohort.Tenure
}

// IsCohort reports whether l is what Redis has of a cohort, and no caller has it.
func (t *Tenure) IsCohort() bool { return t.Cohort != nil && t.Cohort.Tenure == t && !t.Cohort.Open }

// IsMember reports whether Redis has a lock in place of l.
func (t *Tenure) IsMember() bool { return t.Cohort != nil && t.Cohort.Tenure != t }

// Members returns the members of a cohort that may leave meanwhile, and none of any other lock.
func (t *Tenure) Members() []*Tenure {
	if t.Cohort == nil || t.Cohort.Tenure != t {
		return nil
	}
	return slices.Clone(t.Cohort.Members)
}

// letIn has the members hold the lock that the cohort has got.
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
	book := t.book
	t.state = Held
	t.Token, t.ValidUntil = t.InRedis().Token, t.InRedis().ValidUntil
	if r := t.Cohort.Relay; r != nil {
		t.Token = r.Token()
	}
	t.caller.heedNoMore()
	book.unlocking.locks.Remove(t) // of a TryLock
	t.caller.granted(now)
}

// leaveCohort takes out a member that neither waits nor reads any more, and gives the lock back
// with the last.
func (t *Tenure) leaveCohort() {
	book := t.book
	if !t.IsMember() || t.cohortAt < 0 {
		return
	}
	c := t.Cohort
	if c.renews == t {
		c.renews = nil
		c.Tenure.renewNoMore()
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

// mirror has the members know what has become of their lock.
func (t *Tenure) mirror() {
	for _, member := range t.Members() {
		member.Value = t.Value
		member.Token, member.Amend().Share = t.Token, t.Options.Share
	}
}

// await has the answer to an extension of the cohort's lock count for one member alone: a lease
// that another wants is not his.
func (c *Cohort) await(answer chan error, t *Tenure) {
	if c.extends == nil {
		c.extends = make(map[chan error]*Tenure)
	}
	c.extends[answer] = t
}

// asker returns the lock on behalf of which an extension was asked for. It is called once, with
// the answer. Of a renewal that is the cohort's own.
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

// prolonged moves on the leases of those who are to have a longer one.
func (t *Tenure) prolonged(asker *Tenure, validUntil time.Time) {
	t.Prolong(validUntil)
	if asker != t && !t.Cohort.Open {
		asker.Prolong(validUntil)
		return
	}
	for _, member := range t.Members() {
		if member.state == Held {
			member.Prolong(validUntil)
		}
	}
}

// IsAsking reports whether Redis is asked who follows one who has got the key from it.
func (t *Tenure) IsAsking() bool {
	return t.Cohort != nil && t.Cohort.Tenure == t && t.Cohort.Relay != nil && t.Cohort.Relay.IsAsking()
}

// IsFollowed reports whether somebody here gets the lock next.
func (t *Tenure) IsFollowed() bool {
	c := t.Cohort
	return c != nil && c.Relay != nil && slices.ContainsFunc(c.Members, func(other *Tenure) bool { return other.state == Waiting && !other.IsGuest() })
}

// IsFollowing reports whether the lock was taken out of the line, to be had from others here.
func (t *Tenure) IsFollowing() bool { return t.IsMember() && t.Cohort.Relay != nil }

// Held returns how many members of a relay have the lock: 1 or 0.
func (c *Cohort) Held() int {
	if len(c.Members) > 0 && c.Members[0].state == Held {
		return 1
	}
	return 0
}

// Place returns which place a waiter has among those here; one more than are counted, if there
// are more before it.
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

// EndLostRelay releases what is left of a relay's lost key, once its last holder has unlocked it.
func (t *Tenure) EndLostRelay() {
	if t.IsFollowing() && !t.IsGuest() && t.Cohort.Tenure.state == Lost {
		t.Cohort.Tenure.End()
	}
}
