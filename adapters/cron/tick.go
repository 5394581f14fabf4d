package cronlock

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/redislock/redislock"
)

const (
	// lease is how long a lock outlives the process that holds it.
	lease = 15 * time.Second

	// remembered is how long Redis remembers that a scheduled run was started.
	remembered = time.Minute

	// late is the longest delay with which a job is still started, for example after the instance was paused. It is far
	// enough below remembered that Redis still knows whether another instance has started the job, even if clocks
	// differ and Redis is slow to answer.
	late = 30 * time.Second

	// answer is the longest that TryLock waits for Redis.
	answer = 5 * time.Second
	// undone is how long a request that was given up may keep a key, once Redis answers again.
	undone = 2 * time.Second
)

var errLate = errors.New("the instance comes more than 30s late, and cannot tell whether another one has run the job")

// due returns the job's latest scheduled time that is not after now. Cron does not tell a job which scheduled time it
// was started for.
func due(schedule cron.Schedule, now time.Time) (tick time.Time, ok bool) {
	for next := schedule.Next(now.Add(-late)); !next.IsZero() && !next.After(now); next = schedule.Next(next) {
		tick, ok = next, true
	}
	return tick, ok
}

// aligned yields the same times in every process, unlike cron.ConstantDelaySchedule, which counts from its first use.
type aligned cron.ConstantDelaySchedule

func (a aligned) Next(t time.Time) time.Time { return t.Truncate(a.Delay).Add(a.Delay) }

// take acquires a job's lock for the run scheduled at tick. It fails if another instance has started that run or is
// still busy with an earlier one.
//
// A mark under a separate key records that the run has started. It is not released with the lock.
func (j *job) take(tick time.Time) (*redislock.Lock, error) {
	mark, err := j.try(tick, j.name+"@"+tick.UTC().Format(time.RFC3339Nano), remembered)
	if err != nil {
		return nil, err
	}
	if j.now().Sub(tick) > late+answer { // the process was paused, and an earlier mark may have expired
		_ = mark.Unlock()
		return nil, errLate
	}
	lock, err := j.try(tick, j.name, lease, redislock.WithAutoRenew(redislock.UntilUnlock))
	if err != nil {
		_ = mark.Unlock() // if this fails, the lease ends soon anyway
		return nil, err
	}
	leave(mark)
	return lock, nil
}

// try is TryLock, repeated while Redis is silent, until the run is too late or the next one is due. If it then finds the
// key taken, the holder may be a request that somebody has given up. So it waits briefly, and else returns the timeout.
func (j *job) try(tick time.Time, key string, ttl time.Duration, opts ...redislock.LockOption) (*redislock.Lock, error) {
	lock, first := j.locks.TryLock(j.ctx, key, ttl, opts...)
	for err := first; isTimeout(err) && j.ctx.Err() == nil && j.isCurrent(tick); {
		if lock, err = j.locks.TryLock(j.ctx, key, ttl, opts...); errors.As(err, new(*redislock.HeldError)) {
			lock, err = j.locks.Acquire(j.ctx, key, ttl, append(opts, redislock.WithWaitTimeout(undone))...)
		}
		if err == nil {
			return lock, nil
		}
	}
	return lock, first
}

// isCurrent reports whether tick is the run that the job would start now.
func (j *job) isCurrent(tick time.Time) bool {
	latest, ok := due(j.schedule, j.now().In(j.cron.Location()))
	return ok && latest.Equal(tick)
}

// isTimeout reports whether the call or the client has given up waiting for Redis.
func isTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// leave lets a mark stay in Redis for its lease, without the manager's Shutdown waiting for it. A quorum cannot do
// that. There the mark is released in time, and its lease is renewed once so that the manager does not report a loss.
func leave(mark *redislock.Lock) {
	if err := mark.Detach(); errors.Is(err, redislock.ErrInvalidArgument) {
		time.AfterFunc(remembered, func() { _ = mark.Unlock() })
		time.AfterFunc(remembered/4, func() {
			_ = mark.Extend(context.Background(), remembered) // if this fails, the mark still lasts long enough
		})
	}
}
