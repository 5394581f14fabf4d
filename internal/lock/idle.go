package lock

import (
	"time"

	"github.com/redislock/redislock/internal/base"
)

// A manager without locks, waiters and requests rests: it ends its goroutines, timers and subscriptions. Nothing refers to
// it then, so it needs no Close. Resting is no state that a call has to leave: each part starts what it needs, as it does
// in a new manager.
//
// Invariant: a manager rests only after it was unused for a whole IdleCheckInterval, and at most two after its last use.

// IdleCheckInterval is the time between the checks of whether a manager was used. Only the simulation changes it.
var IdleCheckInterval = 10 * time.Second

// idleState tracks the use of a manager. It is guarded by the manager's mutex.
type idleState struct {
	timer    base.Timer // calls restIfIdle
	used     bool       // since the last check
	deferred map[*time.Timer]func()
}

// MarkUsed records a use of the manager, after which it may have something to end when it rests.
func (table *Table) MarkUsed() {
	table.idle.used = true
	table.MarkAwake()
	if !table.Closed() {
		table.idle.timer.Arm(IdleCheckInterval)
	}
}

func (table *Table) restIfIdle() {
	idle := &table.idle
	requests, _ := table.backend.Load(time.Now())
	switch {
	case table.Closed():
	case table.inUse(): // a long hold costs no checks: its end calls MarkUsed
	case idle.used:
		idle.used = false
		idle.timer.Reset(IdleCheckInterval)
	case requests > 0, table.eventQueue.isDelivering():
		idle.timer.Reset(IdleCheckInterval / 4) // not in step with the restart guard, whose check would be in flight each time
	default:
		table.rest()
		idle.used = false // the tidying up in rest may have called MarkUsed
		idle.timer.Stop()
		table.MarkAsleep()
	}
}

// inUse reports whether any caller holds a lock or waits for one.
func (table *Table) inUse() bool {
	n := table.multiKeys.Length
	for _, c := range table.classes {
		n += c.Waiting + c.Held
	}
	return n > 0
}

func (table *Table) rest() {
	for timer, f := range table.idle.deferred {
		timer.Stop()
		f()
	}
	table.idle.deferred = nil
	table.backend.Rest()
	table.notifier.Rest()
	table.eventQueue.rest()
	table.heldLeases.stopTimerIfEmpty()
	table.answerTimeouts.stopTimerIfEmpty()
	if len(table.renewals.entries) == 0 {
		table.renewals.stop()
	}
	table.Mu.Later(func() { table.FlushLog(0) })
}

// AfterOrAtRest calls f, with the mutex held, after d or when the manager rests, whichever comes first. It is for tidying
// up that may be a whole TTL away.
func (table *Table) AfterOrAtRest(d time.Duration, f func()) {
	idle := &table.idle
	var timer *time.Timer
	timer = table.Mu.After(d, func() {
		if idle.deferred[timer] != nil {
			delete(idle.deferred, timer)
			f()
		}
	})
	if idle.deferred == nil {
		idle.deferred = make(map[*time.Timer]func())
	}
	idle.deferred[timer] = f
	table.MarkUsed()
}
