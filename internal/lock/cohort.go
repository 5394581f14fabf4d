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
	l := &Tenure{
		book: first.book, Key: first.Key, Options: first.Options, Value: first.Value, TTL: first.TTL,
		Seq: first.Seq, Began: first.Began, heapAt: -1, holdAt: -1,
	}
	l.Cohort = &Cohort{Tenure: l}
	return l.Cohort
}

// Add makes a tenure the last member.
func (c *Cohort) Add(l *Tenure) {
	l.Cohort, l.cohortAt = c, int32(len(c.Members))
	c.Members = append(c.Members, l)
}

// Dismiss takes a waiting member out, which goes on alone.
func (c *Cohort) Dismiss(l *Tenure) {
	c.removeInOrder(l)
	l.Cohort, l.cohortAt = nil, 0
}

// InRedis returns the lock that Redis has: that of a cohort for its members, else l itself.
func (l *Tenure) InRedis() *Tenure {
	if l.Cohort == nil {
		return l
	}
	return l.Cohort.Tenure
}

// IsCohort reports whether l is what Redis has of a cohort, and no caller has it.
func (l *Tenure) IsCohort() bool { return l.Cohort != nil && l.Cohort.Tenure == l && !l.Cohort.Open }

// IsMember reports whether Redis has a lock in place of l.
func (l *Tenure) IsMember() bool { return l.Cohort != nil && l.Cohort.Tenure != l }

// Members returns the members of a cohort that may leave meanwhile, and none of any other lock.
func (l *Tenure) Members() []*Tenure {
	if l.Cohort == nil || l.Cohort.Tenure != l {
		return nil
	}
	return slices.Clone(l.Cohort.Members)
}

// letIn has the members hold the lock that the cohort has got.
func (m *Book) letIn(c *Cohort, now time.Time) {
	m.Expect(len(c.Members))
	for _, l := range c.Tenure.Members() {
		if l.caller.ctx.Err() != nil {
			l.Abandon(fault.OfContext(l.caller.ctx, nil))
			continue
		}
		l.LetInOne(now)
	}
}

// LetInOne moves a member from waiting to held.
func (l *Tenure) LetInOne(now time.Time) {
	m := l.book
	l.state = Held
	l.Token, l.ValidUntil = l.InRedis().Token, l.InRedis().ValidUntil
	if r := l.Cohort.Relay; r != nil {
		l.Token = r.Token()
	}
	l.caller.heedNoMore()
	m.unlocking.locks.Remove(l) // of a TryLock
	l.caller.granted(now)
}

// leaveCohort takes out a member that neither waits nor reads any more, and gives the lock back
// with the last.
func (l *Tenure) leaveCohort() {
	m := l.book
	if !l.IsMember() || l.cohortAt < 0 {
		return
	}
	c := l.Cohort
	if c.renews == l {
		c.renews = nil
		c.Tenure.renewNoMore()
	}
	if c.Relay != nil {
		c.removeInOrder(l)
		c.Relay.Left(l)
		return
	}
	last := c.Members[len(c.Members)-1]
	c.Members[l.cohortAt], last.cohortAt = last, l.cohortAt
	c.Members[len(c.Members)-1] = nil
	c.Members = c.Members[:len(c.Members)-1]
	l.cohortAt = -1
	if len(c.Members) > 0 || c.Open && !c.Tenure.left {
		return
	}
	c.last = l
	switch rest := l.Promised(); {
	case c.Tenure.state == Waiting:
		c.Tenure.Abandon(l.reason)
	case c.Tenure.state == Held && rest > 0: // the end of a lease is told a little early
		m.renewals.remove(c.Tenure)
		time.AfterFunc(rest, func() {
			m.Mu.Lock()
			defer m.Exit()
			if c.Tenure.state == Held && !m.Closed {
				c.Tenure.End()
			}
		})
	case c.Tenure.state == Held:
		c.Tenure.End()
	}
}

// removeInOrder takes a member out, and leaves the others in their order.
func (c *Cohort) removeInOrder(l *Tenure) {
	i := int(l.cohortAt)
	c.Members = slices.Delete(c.Members, i, i+1)
	for ; i < len(c.Members); i++ {
		c.Members[i].cohortAt = int32(i)
	}
	l.cohortAt = -1
}

// mirror has the members know what has become of their lock.
func (l *Tenure) mirror() {
	for _, member := range l.Members() {
		member.Value = l.Value
		member.Token, member.Amend().Share = l.Token, l.Options.Share
	}
}

// await has the answer to an extension of the cohort's lock count for one member alone: a lease
// that another wants is not his.
func (c *Cohort) await(answer chan error, l *Tenure) {
	if c.extends == nil {
		c.extends = make(map[chan error]*Tenure)
	}
	c.extends[answer] = l
}

// asker returns the lock on behalf of which an extension was asked for. It is called once, with
// the answer. Of a renewal that is the cohort's own.
func (l *Tenure) asker(answer chan error) *Tenure {
	if l.Cohort == nil || answer == nil {
		return l
	}
	asker := l.Cohort.extends[answer]
	if asker == nil {
		return l
	}
	delete(l.Cohort.extends, answer)
	return asker
}

// prolonged moves on the leases of those who are to have a longer one.
func (l *Tenure) prolonged(asker *Tenure, validUntil time.Time) {
	l.Prolong(validUntil)
	if asker != l && !l.Cohort.Open {
		asker.Prolong(validUntil)
		return
	}
	for _, member := range l.Members() {
		if member.state == Held {
			member.Prolong(validUntil)
		}
	}
}

// IsAsking reports whether Redis is asked who follows one who has got the key from it.
func (l *Tenure) IsAsking() bool {
	return l.Cohort != nil && l.Cohort.Tenure == l && l.Cohort.Relay != nil && l.Cohort.Relay.IsAsking()
}

// IsFollowed reports whether somebody here gets the lock next.
func (l *Tenure) IsFollowed() bool {
	c := l.Cohort
	return c != nil && c.Relay != nil && slices.ContainsFunc(c.Members, func(other *Tenure) bool { return other.state == Waiting && !other.IsGuest() })
}

// IsFollowing reports whether the lock was taken out of the line, to be had from others here.
func (l *Tenure) IsFollowing() bool { return l.IsMember() && l.Cohort.Relay != nil }

// Held returns how many members of a relay have the lock: 1 or 0.
func (c *Cohort) Held() int {
	if len(c.Members) > 0 && c.Members[0].state == Held {
		return 1
	}
	return 0
}

// Place returns which place a waiter has among those here; one more than are counted, if there
// are more before it.
func (l *Tenure) Place(most int) int {
	if l.Try {
		return 0
	}
	if l.IsFollowing() {
		return int(l.cohortAt) + 1 - l.Cohort.Held()
	}
	n := 1
	for before := l.InRedis().prev; before != nil && n <= most; before = before.prev {
		n++
	}
	return n
}

// LeaveRelay lets a holder go on with the key alone.
func (l *Tenure) LeaveRelay() {
	if c := l.Cohort; c != nil && c.Relay != nil && l.state != Waiting {
		c.Relay.Dissolve()
	}
}

// EndLostRelay releases what is left of a relay's lost key, once its last holder has unlocked it.
func (l *Tenure) EndLostRelay() {
	if l.IsFollowing() && !l.IsGuest() && l.Cohort.Tenure.state == Lost {
		l.Cohort.Tenure.End()
	}
}
