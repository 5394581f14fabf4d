package base

import (
	"sync"
	"time"
	"weak"
)

// A Monitor is the mutex that guards all of a manager's state. While it is held, nothing is sent and no code from
// outside the library runs: such work is deferred until UnlockAndRun has released the mutex. So code that may have changed
// anything must call UnlockAndRun, and only code that defers no work may call Unlock.
type Monitor struct {
	mu             sync.Mutex
	calls, holders gate

	hooks []UnlockHook
	waker Waker // nil if no goroutine is to be woken
	later []func()

	checks    []func() // invariant checks, run before the mutex is released
	unchecked bool     // a test has disabled the invariant checks
}

// An UnlockHook has work to do just before the mutex is released.
type UnlockHook interface {
	BeforeUnlock() // called with the mutex held
}

// A Waker wakes goroutines that would immediately contend for the mutex.
type Waker interface {
	Wake() // called after the mutex is released
}

// Unlock releases the mutex. The caller must not have deferred any work.
func (m *Monitor) Unlock() {
	if ChecksInvariants {
		m.checkInvariants()
	}
	m.mu.Unlock()
}

// UnlockAndRun calls the unlock hooks, releases the mutex, and runs the deferred work.
func (m *Monitor) UnlockAndRun() {
	for i := 0; i < len(m.hooks); i++ { // a hook may add more hooks
		m.hooks[i].BeforeUnlock()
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

// AddUnlockHook schedules hook for the next UnlockAndRun. The same hook must not be added again before it has run.
func (m *Monitor) AddUnlockHook(hook UnlockHook) {
	m.AssertHeld()
	m.hooks = append(m.hooks, hook)
}

// Later schedules f to be called by UnlockAndRun once the mutex is free.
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

// Waker returns the Waker that UnlockAndRun will call, or nil.
func (m *Monitor) Waker() Waker { return m.waker }

// SetWaker schedules w.Wake to be called by UnlockAndRun once the mutex is free.
func (m *Monitor) SetWaker(w Waker) { m.waker = w }

// After calls f after d, with the mutex held. The timer may be stopped and reset, but f may already be waiting for the
// mutex by then, so f must check that its work is still needed.
func (m *Monitor) After(d time.Duration, f func()) *time.Timer {
	return time.AfterFunc(d, func() {
		m.Lock()
		defer m.UnlockAndRun()
		f()
	})
}

// AfterWhileReachable is like Monitor.After, but the timer does not keep the manager in memory. It calls f(owner) only if
// something else refers to owner. f must not refer to the manager.
func AfterWhileReachable[T any](m *Monitor, d time.Duration, owner *T, f func(*T)) *time.Timer {
	weakMonitor, weakOwner := weak.Make(m), weak.Make(owner)
	return time.AfterFunc(d, func() {
		if m, owner := weakMonitor.Value(), weakOwner.Value(); m != nil && owner != nil {
			m.Lock()
			defer m.UnlockAndRun()
			f(owner)
		}
	})
}

// AfterFirst is like After, but takes the mutex with LockFirst. It is for timers that must not wait behind a burst of calls.
func (m *Monitor) AfterFirst(d time.Duration, f func()) *time.Timer {
	return time.AfterFunc(d, func() {
		m.LockFirst()
		defer m.UnlockAndRun()
		f()
	})
}
