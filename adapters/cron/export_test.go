package cronlock

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/robfig/cron/v3"
)

// ScheduleAhead is Schedule in an instance whose clock is ahead of that of the test. The schedule has full seconds.
func (j *Jobs) ScheduleAhead(by time.Duration, name string, schedule cron.Schedule, fn func(ctx context.Context)) {
	j.now = func() time.Time { return time.Now().Add(by) }
	j.cron.Schedule(ahead{schedule, by}, &job{Jobs: j, name: name, schedule: aligned{time.Second}, fn: fn})
}

// ahead has a Cron, which knows the time of the test alone, act by a clock that is ahead.
type ahead struct {
	cron.Schedule
	by time.Duration
}

func (a ahead) Next(t time.Time) time.Time {
	next := a.Schedule.Next(t.Add(a.by))
	if next.IsZero() {
		return next
	}
	return next.Add(-a.by)
}

// Suspend imitates a process that is suspended for d just after its first look at the clock.
func (j *Jobs) Suspend(d time.Duration) {
	var first sync.Once
	j.now = func() time.Time {
		defer first.Do(func() { time.Sleep(d) })
		return time.Now()
	}
}

// CountCopies counts how often the Cron is asked for its list of entries.
func (j *Jobs) CountCopies() *atomic.Int64 {
	copies := new(atomic.Int64)
	j.entries = func() []cron.Entry {
		copies.Add(1)
		return j.cron.Entries()
	}
	return copies
}
