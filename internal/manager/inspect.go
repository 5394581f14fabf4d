package manager

import (
	"context"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// Inspect returns who holds a key, and who waits for it.
func (m *Manager) Inspect(ctx context.Context, key string) (inspect.Info, error) {
	inRedis, err := m.KeyOf(key), m.CheckKey(ctx, key)
	if err != nil {
		return inspect.Info{}, m.NewError(lock.CallInspect, inRedis, err)
	}
	a := m.inspect(ctx, true, inRedis)[0]
	if a.err != nil {
		return inspect.Info{}, m.NewError(lock.CallInspect, inRedis, a.err)
	}
	return a.info, nil
}

// SeesWaiters reports whether callers like those of this manager wait in a queue in Redis.
func (m *Manager) SeesWaiters() bool { return !m.quorum && m.Opts.Poll == 0 }

// SeesGuardPause reports whether GuardPause can tell of a pause.
func (m *Manager) SeesGuardPause() bool { return m.onePause }

// GuardPause returns what is left of the restart guard's pause. Its key is the same for all prefixes.
func (m *Manager) GuardPause(ctx context.Context) (time.Duration, error) {
	if ctx == nil {
		return 0, m.NewError(lock.CallGuardPause, "", errs.Invalid("context is nil"))
	}
	if !m.onePause {
		return 0, nil
	}
	a := m.inspect(ctx, false, protocol.PauseKey)[0]
	if a.err != nil {
		return 0, m.NewError(lock.CallGuardPause, "", a.err)
	}
	if len(a.info.Holders) == 0 {
		return 0, nil
	}
	return max(a.info.Holders[0].Left, 0), nil
}

// inspectResult is the state of a key, or the reason why it is unknown.
type inspectResult struct {
	info inspect.Info
	err  error
}

// inspect fetches the state of each key and, if queue is set, its waiters.
func (m *Manager) inspect(ctx context.Context, queue bool, keys ...string) []inspectResult {
	if len(keys) == 0 {
		return nil
	}
	if ctx.Err() != nil {
		return slices.Repeat([]inspectResult{{err: errs.FromContext(ctx, nil)}}, len(keys))
	}
	all, done := make([]inspectResult, len(keys)), make(chan struct{})
	pending := make(map[int]func() error) // for each key without an answer, a function that returns its last failure
	inspector := &m.notifier.Inspector
	m.Mu.Lock()
	for i := range keys { // all of them first: a query that is answered at once must not close done
		pending[i] = nil
	}
	for i, key := range keys {
		lastFailure := inspector.Query(key, queue, func(info inspect.Info, err error) {
			inspector.DescribeSharers(info, func(info inspect.Info) {
				all[i] = inspectResult{info, err}
				delete(pending, i)
				if len(pending) == 0 {
					close(done)
				}
			})
		})
		if _, unanswered := pending[i]; unanswered {
			pending[i] = lastFailure
		}
	}
	m.Mu.UnlockAndRun()

	timeout := time.NewTimer(calls.QueryTimeout) // a query may take several calls
	defer timeout.Stop()
	failure := func(error) error { return errs.ErrClosed }
	select {
	case <-done:
		return all
	case <-m.Quit.Done():
	case <-ctx.Done():
		failure = func(last error) error { return errs.FromContext(ctx, last) }
	case <-timeout.C:
		failure = func(last error) error { return server.TimeoutError(calls.QueryTimeout, last) }
	}
	m.Mu.Lock()
	results, unanswered := slices.Clone(all), make(map[int]error)
	for i, lastFailure := range pending {
		unanswered[i] = lastFailure()
	}
	m.Mu.Unlock()
	for i, last := range unanswered { // without the mutex, as ctx may be of a user's type
		results[i].err = failure(last)
	}
	return results
}
