package base

import "time"

// A Timer calls one function with the mutex held, once each time it is armed. Init must be called before it is armed, and
// all other methods with the mutex held. A Timer must not be copied.
type Timer struct {
	monitor *Monitor
	f       func()
	first   bool
	timer   *time.Timer // nil until first armed
	due     time.Time   // zero while not armed
}

// Init sets the function that the timer calls. The timer is no longer armed when f begins.
func (t *Timer) Init(m *Monitor, f func()) { t.monitor, t.f = m, f }

// InitFirst is like Init, for a timer that must not wait behind a burst of calls: it takes the mutex with LockFirst.
func (t *Timer) InitFirst(m *Monitor, f func()) { t.monitor, t.f, t.first = m, f, true }

// Armed reports whether the timer is going to call its function.
func (t *Timer) Armed() bool { return !t.due.IsZero() }

// Due returns the time for which the timer is armed, or the zero time.
func (t *Timer) Due() time.Time { return t.due }

// Arm makes the timer fire after d, unless it is armed already.
func (t *Timer) Arm(d time.Duration) {
	if !t.Armed() {
		t.Reset(d)
	}
}

// ArmBy makes the timer fire at the given time, unless it is armed to fire no later.
func (t *Timer) ArmBy(at, now time.Time) {
	if !t.Armed() || at.Before(t.due) {
		t.ResetTo(at, now)
	}
}

// Reset makes the timer fire after d, whether or not it is armed.
func (t *Timer) Reset(d time.Duration) {
	now := time.Now()
	t.ResetTo(now.Add(d), now)
}

// ResetTo makes the timer fire at the given time, whether or not it is armed.
func (t *Timer) ResetTo(at, now time.Time) {
	d := at.Sub(now)
	t.due = now.Add(d) // on the monotonic clock, even if at is not
	switch {
	case t.timer != nil:
		t.timer.Reset(d)
	case t.first:
		t.timer = t.monitor.AfterFirst(d, t.fire)
	default:
		t.timer = t.monitor.After(d, t.fire)
	}
}

// Stop disarms the timer. Its function is not called until it is armed again.
func (t *Timer) Stop() {
	if t.Armed() {
		t.due = time.Time{}
		t.timer.Stop()
	}
}

func (t *Timer) fire() {
	// The runtime fired the timer, and while its goroutine waited for the mutex, the mutex's holder stopped or postponed it.
	if !t.Armed() {
		return
	}
	if left := time.Until(t.due); left > 0 {
		t.timer.Reset(left)
		return
	}
	t.due = time.Time{}
	t.f()
}
