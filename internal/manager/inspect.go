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

// Inspect tells who holds a key, and who waits for it.
func (m *Manager) Inspect(ctx context.Context, key string) (inspect.Info, error) {
	if err := m.CheckKey(ctx, key); err != nil {
		return inspect.Info{}, m.NewError(lock.CallInspect, m.Opts.Prefix+key, err)
	}
	a := m.inspect(ctx, true, m.Opts.Prefix+key)[0]
	if a.err != nil {
		return inspect.Info{}, m.NewError(lock.CallInspect, m.Opts.Prefix+key, a.err)
	}
	return a.info, nil
}

// inspected is the state of a key, or the reason why it is unknown.
type inspected struct {
	info inspect.Info
	err  error
}

// inspect fetches the state of each key and, if queue is set, its waiters. It asks again for the keys that Redis refuses
// for the moment.
func (m *Manager) inspect(ctx context.Context, queue bool, keys ...string) []inspected {
	type answer struct {
		i int
		inspected
	}
	answers := make(chan answer, len(keys)) // room for answers that come when nobody waits any more
	all, open := make([]inspected, len(keys)), make(map[int]bool)
	for i := range keys {
		open[i] = true
	}
	asked := 0 // how many questions are under way
	ask := func() {
		m.Mu.Lock()
		defer m.Exit()
		asked = len(open)
		for i, key := range keys {
			if open[i] {
				inspector := &m.notifier.Inspector
				inspector.Ask(key, queue, func(info inspect.Info, err error) {
					inspector.DescribeSharers(info, func(info inspect.Info) { answers <- answer{i, inspected{info, err}} })
				})
			}
		}
	}
	if ctx.Err() == nil {
		ask()
	}
	timer := time.NewTimer(notify.MaxInspect)
	defer timer.Stop()
	var again <-chan time.Time
	for rounds := 0; len(open) > 0; {
		var failure func(last error) error
		select {
		case a := <-answers:
			if all[a.i] = a.inspected; !pipeline.WillPass(a.err) {
				delete(open, a.i)
			}
			if asked--; asked == 0 && len(open) > 0 {
				again = time.After(pipeline.Backoff(rounds))
			}
			continue
		case <-again:
			rounds++
			ask()
			continue
		case <-ctx.Done():
			failure = func(last error) error { return errs.FromContext(ctx, last) }
		case <-m.Quit.Done():
			failure = func(error) error { return errs.ErrClosed }
		case <-timer.C:
			failure = func(last error) error { return server.Overdue(notify.MaxInspect, last) }
		}
		for i := range open {
			all[i].err = failure(all[i].err)
		}
		break
	}
	return all
}
