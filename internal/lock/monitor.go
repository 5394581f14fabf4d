package lock

import (
	"context"
	"log/slog"
	"sync"
)

// What a manager knows is guarded by its one mutex: see the package monitor.

// exit lets go of m.mu, has what was submitted meanwhile sent, wakes a crowd of
// callers who have their answers, and lets the user's log handler take the time that it needs.
func (m *Manager) exit() { m.mu.Exit() }

func (m *Manager) warn(text string, args ...any) { m.logLater(slog.LevelWarn, text, args) }

func (m *Manager) logLater(level slog.Level, text string, args []any) {
	m.mu.Later(func() { m.log.Log(context.Background(), level, "redislock: "+text, args...) })
}

// A crowd are callers who get their answers all at once. Each of them wants the mutex next, as
// a rule, and would stand before it if he were woken while it is held. A few are woken at
// once: that is quicker for them.
type crowd struct {
	released []*Lock // wait in Unlock
	settled  []settlement
}

// A settlement is what Wait returns.
type settlement struct {
	outcome *outcome
	result  Result
	settled chan struct{} // nil: nobody has asked for it
}

// crowdSize is how many requests are answered together to a crowd.
const crowdSize = 16

var crowds = sync.Pool{New: func() any { return new(crowd) }}

// expect has those whose requests are about to be answered woken by exit, if they are a crowd.
// The caller holds m.mu.
func (m *Manager) expect(answers int) {
	if m.mu.Waker() == nil && answers >= crowdSize {
		m.mu.WakeBy(crowds.Get().(*crowd))
	}
}

// crowd returns whom exit is to wake, or nil: they are woken at once.
func (m *Manager) crowd() *crowd {
	c, _ := m.mu.Waker().(*crowd)
	return c
}

func (s settlement) tell() {
	s.outcome.tell(s.result)
	if s.settled != nil {
		close(s.settled)
	}
}

// Wake starts with those who are done, so that the new holders run first.
func (c *crowd) Wake() {
	for _, l := range c.released {
		l.cleaned.Done()
	}
	for _, s := range c.settled {
		s.tell()
	}
	clear(c.released)
	clear(c.settled)
	c.released, c.settled = c.released[:0], c.settled[:0]
	crowds.Put(c)
}
