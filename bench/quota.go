package main

import (
	"context"
	"fmt"
	"os"
	"time"
)

// A throttled is a process that a quota can watch and stop.
type throttled interface {
	cpuTime() (time.Duration, error)
	Freeze() error
	Thaw() error
}

// cpuTime returns how long the server's main thread has run. It needs Linux. Asking by INFO would add to the load.
func (s *server) cpuTime() (used time.Duration, _ error) {
	stats, err := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", s.Pid()))
	if err != nil {
		return 0, err
	}
	_, err = fmt.Sscan(string(stats), &used)
	return used, err
}

// coresUsed watches a process for a while, and returns the share of a core that it used.
func coresUsed(p throttled, span time.Duration) (float64, error) {
	began := time.Now()
	before, err := p.cpuTime()
	if err != nil {
		return 0, err
	}
	time.Sleep(span)
	after, err := p.cpuTime()
	if err == nil && after == before {
		err = fmt.Errorf("the server used no CPU time in %v", span)
	}
	return float64(after-before) / float64(time.Since(began)), err
}

// quotaPeriod is for how long a process can save up its share. It is the default period of Linux's own quotas.
const quotaPeriod = 100 * time.Millisecond

// A quota holds a process to a share of a core, as a container's limit does. It uses signals, and so needs no privileges.
type quota struct {
	process throttled
	cores   float64
}

// enforce applies the quota until a time, or until ctx ends. It leaves the process running.
func (q quota) enforce(ctx context.Context, until time.Time) error {
	charged, err := q.process.cpuTime()
	if err != nil {
		return err
	}
	var earnedAt time.Time // when the process will have earned the CPU time that it has used
	for ctx.Err() == nil && time.Now().Before(until) {
		time.Sleep(time.Millisecond)
		used, err := q.process.cpuTime()
		if err != nil {
			return err
		}
		if oldest := time.Now().Add(-quotaPeriod); earnedAt.Before(oldest) {
			earnedAt = oldest
		}
		earnedAt, charged = earnedAt.Add(time.Duration(float64(used-charged)/q.cores)), used
		if err := q.pause(time.Until(earnedAt)); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// pause stops the process for d, if that is positive.
func (q quota) pause(d time.Duration) error {
	if d <= 0 {
		return nil
	}
	over := time.After(d)
	if err := q.process.Freeze(); err != nil {
		return err
	}
	<-over
	return q.process.Thaw()
}
