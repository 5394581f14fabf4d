package lock

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/ownvalue"
)

// played is a Backend and a Notifier without any server. It notes what it is asked for, and the test gives the answers.
type played struct {
	*Table
	line      Line
	asked     []string
	extension Extension // the last one asked for
}

func newPlayed(t *testing.T) *played {
	p := &played{Table: new(Table)}
	require.NoError(t, p.Init(nil))
	p.UseBackend(p, p, Traits{Reserved: "reserved:"})
	return p
}

// does runs f as a backend would, and waits for whatever follows. It needs fake time.
func (p *played) does(f func()) {
	synctest.Wait()
	p.Mu.Lock()
	f()
	p.Exit()
	synctest.Wait()
}

// requests returns what was asked for since the last call.
func (p *played) requests() (asked []string) {
	p.does(func() { asked, p.asked = p.asked, nil })
	return asked
}

func (p *played) Admit(l *Lease, _ ownvalue.Secret) error {
	l.Attach(actor{p, l}, &p.line)
	l.Value = "value"
	return nil
}

func (p *played) Lines(f func(*Line))                   { f(&p.line) }
func (*played) Check(time.Duration, *LockOptions) error { return nil }
func (*played) Load(time.Time) (requests, away int)     { return 0, 0 }
func (*played) TurnAway()                               {}
func (*played) Stop()                                   {}
func (*played) Join() error                             { return nil }

func (*played) Refuse(l *Lease, reason error) { l.Abandon(reason) }
func (*played) Waits(*Lease)                  {}
func (*played) Queued(*Lease, time.Time)      {}
func (*played) Present(*Lease, time.Time)     {}
func (*played) Chase(*Lease)                  {}
func (*played) ListenToOthers()               {}
func (*played) AskWhoWaits(*Lease)            {}
func (*played) HoldEnded(*Lease)              {}

// An actor is the Driver of a played backend. It immediately forgets a lease that was never held.
type actor struct {
	p *played
	t *Lease
}

func (a actor) Enter()                      {}
func (a actor) Leave(time.Time)             { a.p.line.Remove(a.t) }
func (a actor) Lost()                       {}
func (a actor) Awaited()                    {}
func (a actor) Progress() Progress          { return Progress{Waits: true} }
func (a actor) Overdue(time.Duration) error { return errs.ErrNoAnswer }

func (a actor) Extend(ext Extension) {
	a.p.asked, a.p.extension = append(a.p.asked, "extend"), ext
}

func (a actor) Release(was State) {
	a.p.asked = append(a.p.asked, "release")
	if was == Waiting {
		a.t.Forget()
	}
}

// lockOf starts to acquire a key, as callers do.
func lockOf(m *Table, key string, ttl time.Duration, opts ...LockOption) *Lock {
	l := new(Lock)
	m.Start(context.Background(), l, CallLock, key, ttl, opts)
	return l
}

// observerFunc adapts a function to Observer.
type observerFunc func(e Event)

func (f observerFunc) Observe(e Event) { f(e) }

func (f observerFunc) Attach(any) (detach func()) { return nil }
