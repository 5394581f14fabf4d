package manager

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/notify"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/server"
)

// Inspect returns who holds a key, and who waits for it.
func (m *Manager) Inspect(ctx context.Context, key string) (inspect.Info, error) {
	if err := m.CheckKey(ctx, key); err != nil {
		return inspect.Info{}, m.NewError(lock.CallInspect, m.KeyOf(key), err)
	}
	a := m.inspect(ctx, true, m.KeyOf(key))[0]
	if a.err != nil {
		return inspect.Info{}, m.NewError(lock.CallInspect, m.KeyOf(key), a.err)
	}
	return a.info, nil
}

// inspectResult is the state of a key, or the reason why it is unknown.
type inspectResult struct {
	info inspect.Info
	err  error
}

// inspect fetches the state of each key and, if queue is set, its waiters. It retries after transient errors.
func (m *Manager) inspect(ctx context.Context, queue bool, keys ...string) []inspectResult {
	type answer struct {
		i int
		inspectResult
	}
	answers := make(chan answer, len(keys)) // buffered for answers that arrive after inspect has returned
	all, pending := make([]inspectResult, len(keys)), make(map[int]bool)
	for i := range keys {
		pending[i] = true
	}
	inFlight := 0 // the number of requests in flight
	ask := func() {
		m.Mu.Lock()
		defer m.Exit()
		inFlight = len(pending)
		for i, key := range keys {
			if pending[i] {
				inspector := &m.notifier.Inspector
				inspector.Query(key, queue, func(info inspect.Info, err error) {
					inspector.DescribeSharers(info, func(info inspect.Info) { answers <- answer{i, inspectResult{info, err}} })
				})
			}
		}
	}
	if ctx.Err() == nil {
		ask()
	}
	timer := time.NewTimer(notify.InspectTimeout)
	defer timer.Stop()
	var retry <-chan time.Time
	for rounds := 0; len(pending) > 0; {
		var failure func(last error) error
		select {
		case a := <-answers:
			if all[a.i] = a.inspectResult; !pipeline.IsTransient(a.err) {
				delete(pending, a.i)
			}
			if inFlight--; inFlight == 0 && len(pending) > 0 {
				retry = time.After(pipeline.Backoff(rounds))
			}
			continue
		case <-retry:
			rounds++
			ask()
			continue
		case <-ctx.Done():
			failure = func(last error) error { return errs.FromContext(ctx, last) }
		case <-m.Quit.Done():
			failure = func(error) error { return errs.ErrClosed }
		case <-timer.C:
			failure = func(last error) error { return server.TimeoutError(notify.InspectTimeout, last) }
		}
		for i := range pending {
			all[i].err = failure(all[i].err)
		}
		break
	}
	return all
}
