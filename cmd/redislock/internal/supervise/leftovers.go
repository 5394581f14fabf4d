//go:build unix

package supervise

import (
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
)

// errLeftovers means that the command has succeeded, although its work may be incomplete.
var errLeftovers = errors.New("the command left processes behind, which were terminated: " +
	"make it wait for them or end them, or give them a longer --leftover-wait")

// errUnwatched means that the guard's deadline passed before this process could look for leftovers.
var errUnwatched = errors.New("the lease ran out before redislock saw the command succeed, so the watchdog has killed whatever it had left running")

const (
	// shortestWait lets a process exit that is about to, such as a tee at the end of its input, whatever the flags say.
	shortestWait = 250 * time.Millisecond

	// briefWait is for a job that has failed or was stopped: enough to log why, and no time for more work.
	briefWait = 500 * time.Millisecond

	// readersWait follows the end of a lone sleep, for which a tee may have been waiting.
	readersWait = time.Second

	// explainAfter is when a person at a terminal begins to wonder why the job has not ended.
	explainAfter = time.Second
)

// patience returns how long the leftovers may take in all. A stop must end before a service manager kills this process.
func (j *Job) patience(g *group) time.Duration {
	limit := j.Finish
	switch stopped := g.stopSignal.Load() != 0; {
	case g.hasExited() && !g.succeeded(), stopped && !g.singleChild:
		limit = min(limit, briefWait)
	case stopped: // the signal was kept from them, so that they can use the time that a stop takes
		limit = j.Grace
	}
	return max(limit, shortestWait)
}

// failed reports whether the command has ended without success, and not because somebody asked it to.
func (g *group) failed() bool {
	return g.hasExited() && !g.succeeded() && g.stopSignal.Load() == 0 && !slices.Contains(ending, g.outcome().Signal)
}

// awaitLeftovers gives all processes that a command has left behind j.patience to end by themselves. One may have the
// last of its output, as in dump > >(xz > file). Such a one is called a step: see isStep.
//
// If their time was cut short, it returns how to exit, and whether the lock is lost. The code is 0 only if no step was left.
// If only detached processes outlast a success of run, they are spared: nothing tells a daemon from work, and neither may
// be destroyed. It is all or none, because ending a daemon's reader or writer alone would lose output unnoticed. A job that
// fails leaves nothing, as it may be repeated at once.
func (j *Job) awaitLeftovers(lock *redislock.Lock, g *group) (lost bool, cutShort *exit.Error) {
	// The relay would count as a leftover. Without it, Ctrl-C reaches this process only in the foreground.
	g.console.dismiss(true)
	if !g.isEmpty() {
		g.console.restoreModes() // which they cannot do from the background
	}
	g.console.close()

	// The clock is read after each look: if this process was suspended, they may be gone by the guard's doing.
	gone, left := g.leftovers()
	if !time.Now().Before(g.deadline) {
		return true, &exit.Error{Code: exit.Lost, Err: errUnwatched}
	}
	const atLoss = "when the lock was lost, or about to be"
	var timersEnded time.Time
	for began, explained := time.Now(), false; !gone; {
		time.Sleep(pollGroupEvery)
		before := left
		gone, left = g.leftovers()
		switch {
		case lock.Err() != nil || !j.followLease(lock, g):
			if !hasStep(left) {
				left = before
			}
			return true, unfinished(left, atLoss, &exit.Error{Code: exit.Lost})
		case gone:
		case g.interrupted.Load() || time.Since(began) >= j.patience(g) && time.Since(timersEnded) >= readersWait:
			late := fmt.Sprint("after ", j.patience(g))
			switch sig := syscall.Signal(g.stopSignal.Load()); {
			case sig != 0:
				return false, unfinished(left, "when redislock was told to end", endedBy(sig))
			case !g.succeeded():
				return false, nil
			case timersEnded.IsZero() && slices.ContainsFunc(left, isTimer):
				j.warn(unfinished(endTimers(left), late, nil))
				timersEnded = time.Now()
				continue
			case j.Spares && len(left) > 0 && !hasStep(left):
				g.spared = true
				return false, &exit.Error{Err: fmt.Errorf("left running %s, without the lock: %s. If that is work, "+
					"make the command wait for it, or give it a longer --leftover-wait", late, namesOf(left))}
			}
			return false, unfinished(left, late, &exit.Error{Code: exit.Unfinished})
		case time.Until(lock.ValidUntil()) <= j.Grace+j.Grace/2:
			// A renewal is overdue. Any later, SIGKILL would race with the end of the lease, and so would the release.
			return false, unfinished(left, atLoss, &exit.Error{Code: exit.Lost})
		case !explained && len(left) > 0 && time.Since(began) >= explainAfter:
			explained = true
			j.explain("the command has exited; keeping the lock up to %v for what it has left running: %s",
				j.patience(g), namesOf(left))
		}
	}
	return false, nil
}

// isTimer reports whether a leftover is a lone sleep, as of a killed timer.
func isTimer(p descendant) bool { return p.orphan && !p.step && p.name == "sleep" }

// endTimers kills the lone sleeps, which have nothing to clean up, and may have inherited an ignored SIGTERM.
func endTimers(left []descendant) (timers []descendant) {
	for _, p := range left {
		if isTimer(p) {
			_ = kill(p.id, syscall.SIGKILL)
			timers = append(timers, p)
		}
	}
	return timers
}

func hasStep(left []descendant) bool {
	return slices.ContainsFunc(left, func(p descendant) bool { return p.step })
}

// unfinished returns failure with the names of the leftovers that are terminated. Without a step, that is only a warning.
func unfinished(left []descendant, when string, failure *exit.Error) *exit.Error {
	if len(left) == 0 {
		return &exit.Error{Err: errLeftovers}
	}
	if !hasStep(left) {
		failure = &exit.Error{}
	}
	failure.Err = fmt.Errorf("%w. Still running %s: %s", errLeftovers, when, namesOf(left))
	return failure
}

// leftovers reports whether all processes have exited, and lists those that run.
func (g *group) leftovers() (gone bool, left []descendant) {
	if g.gone() {
		return true, nil
	}
	all := g.family.list()
	left = g.others(all)
	for i, p := range left {
		left[i].step = g.wasSetsid || p.id == 0 || isStep(p, all)
	}
	return false, left
}
