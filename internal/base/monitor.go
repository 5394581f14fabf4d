package base

import (
	"sync"
	"time"
)

// A Monitor guards all of a manager's state. While it is held, nothing is sent and no code from outside the library
// runs; Exit does both, after it releases the mutex. So code that may have changed anything must leave with Exit, and
// only code that merely read may use Unlock.
type Monitor struct {
	mu             sync.Mutex
	calls, holders gate

	hooks []ExitHook
	waker Waker // nil: nobody is to be woken
	later []func()

	checks    []func() // see AddCheck
	unchecked bool     // see DisableChecks
}

// A ExitHook has work to do just before the mutex is released.
type ExitHook interface {
	BeforeExit() // is called with the mutex held
}

// A Waker wakes goroutines that would want the mutex at once.
type Waker interface {
	Wake() // is called when the mutex is free
}

// Unlock releases the mutex. The caller must not have deferred any work.
func (m *Monitor) Unlock() {
	if ChecksInvariants {
		m.check()
	}
	m.mu.Unlock()
}

// Exit calls Leave on every touched Leaver, releases the mutex, and runs the deferred work.
func (m *Monitor) Exit() {
	for i := 0; i < len(m.hooks); i++ { // Leave may call Touch
		m.hooks[i].BeforeExit()
	}
	m.hooks = m.hooks[:0]
	waker, later := m.waker, m.later
	m.waker, m.later = nil, nil
	m.Unlock()
	if waker != nil {
		waker.Wake()
	}
	for _, f := range later {
		f()
	}
}

// AddExitHook schedules l.Leave for the next Exit. The caller must not touch l again until then.
func (m *Monitor) AddExitHook(l ExitHook) {
	m.AssertHeld()
	m.hooks = append(m.hooks, l)
}

// Later schedules f to be called by Exit once the mutex is free.
func (m *Monitor) Later(f func()) {
	m.AssertHeld()
	m.later = append(m.later, f)
}

// TakeDeferred removes and returns the functions scheduled with Later. It is for tests.
func (m *Monitor) TakeDeferred() []func() {
	later := m.later
	m.later = nil
	return later
}

// Waker returns the Waker that Exit will call, or nil.
func (m *Monitor) Waker() Waker { return m.waker }

// SetWaker schedules w.Wake to be called by Exit once the mutex is free.
func (m *Monitor) SetWaker(w Waker) { m.waker = w }

// After calls f after d, with the mutex held. The timer may be stopped and reset, but f may be waiting for the mutex by
// then, so it has to check that it is still wanted.
func (m *Monitor) After(d time.Duration, f func()) *time.Timer {
	return time.AfterFunc(d, func() {
		m.Lock()
		defer m.Exit()
		f()
	})
}

// AfterFirst is After for the few timers that must not wait behind a rush of calls: see LockFirst.
func (m *Monitor) AfterFirst(d time.Duration, f func()) *time.Timer {
	return time.AfterFunc(d, func() {
		m.LockFirst()
		defer m.Exit()
		f()
	})
}
