//go:build unix

package cli

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/output"
	"github.com/redislock/redislock/cmd/redislock/internal/supervise"
)

// A waiting finds out whom a job waits for. It tells a person at a terminal, and ends a wait for an outer redislock,
// which would last for ever.
type waiting struct {
	app     *app
	key     string
	permits bool

	queued chan struct{}
	waits  atomic.Bool
}

func newWaiting(a *app, key string, c *claim) *waiting {
	return &waiting{app: a, key: key, permits: c.permits > 0, queued: make(chan struct{}, 1)}
}

// Observe implements redislock.Observer.
func (w *waiting) Observe(e redislock.Event) {
	switch e.Kind {
	case redislock.EventQueued:
		w.waits.Store(true)
		select {
		case w.queued <- struct{}{}:
		default:
		}
	case redislock.EventAcquired, redislock.EventFailed:
		w.waits.Store(false)
	}
}

// reach returns the outcome of a request for the key, or nil if the call waits behind a holder or Redis is merely slow.
func (w *waiting) reach(ctx context.Context, m *redislock.LockManager) error {
	if w.waits.Load() {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	slow := make(chan bool, 1)
	go func() { slow <- w.app.server.IsSlow(ctx) }()
	_, err := m.Inspect(ctx, w.key)
	if err == nil || <-slow || w.waits.Load() {
		return nil
	}
	return err
}

// follow returns the context for the wait, and a function to call when the job is over.
func (w *waiting) follow(parent context.Context, m *redislock.LockManager) (context.Context, func()) {
	ctx, stop := context.WithCancelCause(parent)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for w.app.ErrOut.IsTerminal() || os.Getenv(supervise.RunsVariable) != "" {
			select {
			case <-ctx.Done():
				return
			case <-w.queued:
				if err := w.look(ctx, m); err != nil {
					stop(err)
				}
			}
		}
	}()
	return ctx, func() {
		stop(nil)
		<-done
	}
}

// look asks a few times, because a holder writes its name and its note only after it has got the lock.
func (w *waiting) look(ctx context.Context, m *redislock.LockManager) error {
	told := !w.app.ErrOut.IsTerminal()
	for _, pause := range []time.Duration{100 * time.Millisecond, time.Second, 5 * time.Second} {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
		info, err := m.Inspect(ctx, w.key)
		if !w.waits.Load() {
			return nil
		}
		for _, p := range info.Holders {
			if supervise.IsOuter(p) && !(w.permits && p.Mode == redislock.Permits && info.Limit > 1) {
				return &exit.Error{Code: exit.NotAcquired, Err: fmt.Errorf(
					"%s is held by the redislock (pid %d) that started this one, which would wait for ever: take the lock only once", output.Quoted(info.Key), p.PID)}
			}
		}
		if !told && err == nil && !info.Free {
			told = true
			w.app.Notice("waiting for %s: %s", output.Quoted(info.Key), heldBy(info))
		}
	}
	return nil
}

// heldBy says in a few words who has a key that is taken.
func heldBy(info redislock.Info) string {
	if len(info.Holders) == 0 {
		return nobody(info)
	}
	text := "held by " + called(info.Holders[0]) + andMore(info)
	if info.QueueLen > 1 {
		text += fmt.Sprintf("; %d are waiting", info.QueueLen)
	}
	return text
}
