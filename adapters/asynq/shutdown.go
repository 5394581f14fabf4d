package asynqlock

import (
	"context"
	"runtime/pprof"
	"strings"
	"sync"
	"time"
)

// A serverWatch finds out whether this process's server has stopped taking tasks, because of this race: a task waits for
// a place; Server.Shutdown starts its timeout; the task gets the place, and begins; the timeout ends; asynq requeues the
// task, which then runs a second time.
//
// asynq tells a handler nothing until that timeout is over, and a middleware does not know its server. Listening for
// signals would keep them from ending a program that does not listen itself. So this looks at the goroutines' stacks.
// If it takes a running server for a stopped one, tasks are put back without need, and none is harmed. That happens
// while another server of the process shuts down.
type serverWatch struct {
	mu    sync.Mutex
	state serverState
	until time.Time // how long state counts as current
}

type serverState int

const (
	running serverState = iota
	stopped             // a server is in Stop, or none takes tasks any more
	closing             // a server is in Shutdown, which requeues the tasks in its workers; Stop does not
)

const (
	// A look takes some microseconds per goroutine. Its result is reused for so many times as long, but at most for maxReuse.
	reuseFactor = 20
	maxReuse    = time.Second

	// stopCheck is how often a waiting task asks, so that it does not hold up the shutdown.
	stopCheck = 500 * time.Millisecond
)

// look returns the state of the process's servers.
func (w *serverWatch) look() serverState {
	w.mu.Lock()
	defer w.mu.Unlock()
	if now := time.Now(); now.After(w.until) {
		w.state = stateFromStacks()
		w.until = time.Now().Add(min(reuseFactor*time.Since(now), maxReuse))
	}
	return w.state
}

func stateFromStacks() serverState {
	var stacks strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1) // a Builder does not fail
	runs := func(function string) bool { return strings.Contains(stacks.String(), "/asynq."+function) }
	switch {
	case runs("(*Server).Shutdown"):
		return closing
	case runs("(*Server).Stop"), !runs("(*processor).start"):
		return stopped
	}
	return running
}

// await returns when the server has stopped, or ctx has ended.
func (w *serverWatch) await(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Until(time.Now().Truncate(stopCheck).Add(stopCheck))): // all waiters share one look
		}
		if w.look() != running {
			return
		}
	}
}
