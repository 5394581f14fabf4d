package queue

import (
	"errors"
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// A ticket is how a tenure stands with Redis: what is under way for it, and what Redis may have of it. It implements
// lock.Agent, and is guarded by the manager's mutex.
type ticket struct {
	*lock.Tenure
	line     *line
	valueArg any // the owner value, as an argument of commands

	score int64         // its place in the queue, once that is known
	asOf  time.Duration // the server's clock when it was last seen waiting, or was granted; 0 if unknown
	epoch uint32        // says which server's clock that is: see trust

	inFlight     bool // an acquire is under way
	releasing    bool // a release is under way
	trace        bool // the key may hold its value, or the queue its member
	joined       bool // the queue may hold its member
	doubt        bool // a grant came while a request was under way: ask for the lease once that is answered
	own          bool // the key may hold its value by its own doing: see value.go
	lateAcquire  bool // a late acquire may have left something in Redis
	joinRepeated bool // a request to join was sent more than once, and may arrive at any time
	copied       bool // an acquire was sent more than once, and may be answered at any time
	behind       bool // it stands straight behind another waiter of this manager
	returned     bool // it has taken its place in the queue again by itself
}

// issue gives a tenure of the line's key its ticket.
func (ln *line) issue(t *lock.Tenure) *ticket {
	l := &ln.founder
	if l.Tenure != nil {
		l = new(ticket)
	}
	l.Tenure, l.line, l.valueArg = t, ln, t.Value
	t.Agent, t.Line = l, &ln.Line
	return l
}

// ticketOf returns the ticket of a tenure that is no guest, or nil for nil.
func ticketOf(t *lock.Tenure) *ticket {
	if t == nil {
		return nil
	}
	return t.Agent.(*ticket)
}

// next returns the waiter behind this one, or nil.
func (l *ticket) next() *ticket { return ticketOf(l.Next) }

// keeper returns the keeper that has issued the ticket.
func (l *ticket) keeper() *Keeper { return l.line.slot.keeper }

// Enter begins to acquire the key.
func (l *ticket) Enter() {
	m := l.keeper()
	switch {
	case m.takeUp(l):
	case l.Options.Steals != "":
		m.steal(l)
	case l.Try && l.line.seemsFree(l.Began) && l.Options.Resumes == "":
		m.claim(l)
	case l.Try:
		m.sendAcquire(&op{kind: opAcquire, lock: l})
	default:
		if l.line.unsent == nil {
			l.line.unsent = l
		}
		m.pump(l.line, l.Began)
	}
}

// hold makes a waiter the holder.
func (m *Keeper) hold(l *ticket, token int64, validUntil, now time.Time) {
	l.own, l.asOf = true, 0
	// A request that is still under way may put it back into the queue.
	l.joined = l.inFlight || l.joinRepeated
	l.line.moved(now)
	l.Hold(token, validUntil, now)
	if l.line.First != nil {
		m.beginRelay(l, now)
	}
}

// Leave takes the waiter out of the line.
func (l *ticket) Leave(now time.Time) {
	if l.line.unsent == l {
		l.line.unsent = l.next()
	}
	l.line.Remove(l.Tenure)
	l.keeper().tidy(l.line, now)
}

// Extend asks for a longer lease.
func (l *ticket) Extend(ttl time.Duration, answer chan error) {
	l.keeper().submit(&op{kind: opExtend, lock: l, ttl: ttl, answer: answer, Attempt: server.Attempt{Copies: &server.Copies{N: 1}}})
}

// Lost leaves the key alone from now on: it is another's, or about to expire.
func (l *ticket) Lost() {
	m := l.keeper()
	l.own = false
	// A late message that grants it must not be taken for one that nobody waits for.
	l.AfterPromise(func() { m.disown(l) })
	l.LeaveRelay()
	m.endLeft(l)
}

// Release gives the key back, or leaves the queue, unless the key lingers.
func (l *ticket) Release(was lock.State) {
	m := l.keeper()
	if was == lock.Held {
		if m.layBy(l) {
			return
		}
		if l.line.pace > 0 && l.Cohort == nil {
			l.line.kept(time.Since(l.HeldSince()))
		}
	}
	l.trace = l.trace || was != lock.Waiting
	m.cleanUp(l)
}

// Awaited does nothing: the one answer to the release answers Unlock.
func (l *ticket) Awaited() {}

// Progress returns how far the acquisition has come.
func (l *ticket) Progress() lock.Progress {
	return lock.Progress{Asking: l.inFlight, Waits: l.joined, Joined: l.score}
}

// Overdue returns why a TryLock had no answer in time.
func (l *ticket) Overdue(within time.Duration) error {
	err := server.Overdue(within, l.Failure(), l.keeper().orFar(l, nil)...)
	if l.TTL <= lock.MaxTry { // a grant comes too late
		return fault.Causes(fault.ErrNotAcquired, err)
	}
	return err
}

// forget ends a leaving tenure: nothing in Redis names it any more, or nothing can be done about it.
func (m *Keeper) forget(l *ticket) {
	l.trace, l.joined = false, false
	m.disown(l)
	l.Forget()
	if l.lateAcquire {
		l.lateAcquire = false
		m.undoLate(l)
	}
}

// member is what stands for the lock in the queue.
func (l *ticket) member() string {
	return protocol.Member{Manager: l.keeper().ID, TTL: l.TTL, Seq: l.Seq, Value: l.Value, Kind: l.KindText()}.String()
}

// ttlArg returns the TTL in ms as an argument of commands. Most locks have that of the one before, and share it. The caller
// holds the manager's mutex.
func (l *ticket) ttlArg() any {
	m, ms := l.keeper(), l.TTL.Milliseconds()
	if last, ok := m.ttlArg.(int64); !ok || last != ms {
		m.ttlArg = ms
	}
	return m.ttlArg
}

// disown has messages that name the lock no longer find it.
func (m *Keeper) disown(l *ticket) {
	delete(m.stays.lent, l)
	if m.tickets[l.Seq] == l {
		delete(m.tickets, l.Seq)
	}
	m.named.Remove(l.Tenure)
}

// cleanUp removes what Redis may have of a leaving lock, unless an acquire under
// way has to be answered first.
func (m *Keeper) cleanUp(l *ticket) {
	switch {
	case l.IsMember():
		m.forget(l) // Redis has the cohort's
	case l.inFlight, l.releasing, l.IsConverted(), l.IsAsking():
	case l.trace && (l.joined || l.mayOwn()):
		l.releasing = true
		rests := l.MustRest()
		simple := !rests && l.neverQueued() && l.line.slot.lines[l.Key] == nil
		keeps := simple && l.mayLinger() && m.stays.lent[l] == nil && errors.Is(l.Reason(), fault.ErrReleased) &&
			m.shardOf(l.line.slot).Way().Takes() < l.Options.LingerFor()
		m.submit(&op{
			kind: opRelease, lock: l, simple: simple && !keeps, rests: rests, keeps: keeps, yields: keeps,
			Attempt: server.Attempt{Since: l.ReleaseSince()},
		})
	default:
		m.forget(l)
	}
}

// neverQueued tells a lock that was acquired alone and without standing in the queue, as far
// as is known.
func (l *ticket) neverQueued() bool {
	return l.Token != 0 && !l.joined && l.score == 0 && !l.IsShared()
}

// orFar adds to why a lock came too late that it has to, where the way is longer than
// the TTL.
func (m *Keeper) orFar(l *ticket, reasons []error) []error {
	way := m.shardOf(l.line.slot).Way().Estimate()
	if way < l.TTL {
		return reasons
	}
	return append(reasons, fmt.Errorf("a round trip to Redis takes %v, and the TTL is %v", way.Round(time.Millisecond), l.TTL))
}
