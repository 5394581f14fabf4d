package cronlock

import (
	"errors"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/adapters/cron/internal/scheduled"
)

// This file finds out which run of a job is due, and claims it. A tick is the time for which a run is scheduled.

const (
	// remembered is how long Redis remembers that a scheduled run was started.
	remembered = time.Minute

	// late is the longest delay with which a job is still started, for example after the instance was paused. It is far
	// enough below remembered that Redis still knows whether another instance has started the job, even if clocks
	// differ and Redis is slow to answer.
	late = 30 * time.Second

	// answer is the longest that TryLock waits for Redis.
	answer = 5 * time.Second
)

var errLate = errors.New("the instance comes more than 30s late, and cannot tell whether another one has run the job")

// aligned yields the same times in every process, unlike cron.ConstantDelaySchedule, which counts from its first use.
type aligned cron.ConstantDelaySchedule

func (a aligned) Next(t time.Time) time.Time { return t.Truncate(a.Delay).Add(a.Delay) }

// ticks returns the job's latest tick and its next one. Either may be zero. Cron does not tell a job which tick it was
// started for, so a recent one is computed. A program's own schedule may keep state: only the Cron may call it, and is asked.
// expectedAfter is a time that the latest tick is probably after.
func (j *job) ticks(expectedAfter time.Time) (latest, next time.Time) {
	switch j.schedule.(type) {
	case *cron.SpecSchedule, aligned:
		now := j.now().In(j.cron.Location())
		for next = j.schedule.Next(now.Add(-late)); !next.IsZero() && !next.After(now); next = j.schedule.Next(next) {
			latest = next
		}
		if !latest.IsZero() {
			return latest, next
		}
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if current := j.prev.After(expectedAfter) && (j.next.IsZero() || j.now().Before(j.next)); !current {
		j.prev, j.next = latest, next // in case the job has been removed
		j.readEntries()
	}
	return j.prev, j.next
}

// readEntries notes the ticks of all jobs. The Cron can only copy its whole list, so jobs that are due together share
// one copy.
func (j *Jobs) readEntries() {
	for _, entry := range j.entries() {
		if each, ok := entry.Job.(*job); ok && each.Jobs == j {
			each.prev, each.next = entry.Prev, entry.Next
		}
	}
}

// dueTick returns the tick for which Run was called, or zero if the program has called Run itself: the Cron has not
// started the job at all, or only long ago, for a tick that Run has seen.
func (j *job) dueTick() time.Time {
	var last time.Time
	if seen := j.seen.Load(); seen != nil {
		last = *seen
	}
	tick, _ := j.ticks(last)
	if seen := j.seen.Swap(&tick); seen != nil && seen.Equal(tick) && j.now().Sub(tick) > late {
		return time.Time{}
	}
	return tick
}

// await is take, repeated after a pause of the restart guard. A run gives way to the next one, if that is due in the pause.
func (j *job) await(tick time.Time) (*redislock.Lock, error) {
	due := tick
	if tick.IsZero() {
		due = j.now()
	}
	for {
		lock, err := j.take(tick, due)
		left, paused := scheduled.Pause(err)
		if !paused {
			return lock, err
		}
		due = j.now().Add(left)
		if _, next := j.ticks(time.Time{}); !next.IsZero() && next.Before(due) {
			return nil, err
		}
		if err := scheduled.AwaitPause(j.ctx, j.locks, err); err != nil {
			return nil, err
		}
	}
}

// take acquires a job's lock for the run of a tick, which all instances try to start at about the time due. It fails if
// another instance has started that run or is still busy with an earlier one.
//
// A mark under a separate key records that the run has started. It is not released with the lock. A run without a tick
// has no mark.
func (j *job) take(tick, due time.Time) (*redislock.Lock, error) {
	if j.now().Sub(due) > late {
		return nil, errLate
	}
	run := scheduled.Run{Locks: j.locks, Foreign: &j.foreign, IsDue: func() bool {
		latest, _ := j.ticks(time.Time{})
		return j.now().Sub(due) < late && !latest.After(due)
	}}
	if tick.IsZero() {
		return run.Lock(j.ctx, j.name)
	}
	mark, err := run.Try(j.ctx, j.name+"@"+tick.UTC().Format(time.RFC3339Nano), remembered)
	if err != nil {
		return nil, err
	}
	if j.now().Sub(due) > late+answer { // the process was paused, and an earlier mark may have expired
		_ = mark.Unlock()
		return nil, errLate
	}
	lock, err := run.Lock(j.ctx, j.name)
	if err != nil {
		_ = mark.Unlock() // if this fails, the lease ends soon anyway
		return nil, err
	}
	scheduled.Leave(mark, remembered)
	return lock, nil
}
