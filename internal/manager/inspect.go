package manager

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/witness"
)

// Inspect tells who holds a key, and who waits for it.
func (m *Manager) Inspect(ctx context.Context, key string) (inspect.Info, error) {
	if err := m.CheckKey(ctx, key); err != nil {
		return inspect.Info{}, lock.NewError(lock.CallInspect, m.Opts.Prefix+key, err)
	}
	a := m.inspect(ctx, true, m.Opts.Prefix+key)[0]
	if a.err != nil {
		return inspect.Info{}, lock.NewError(lock.CallInspect, m.Opts.Prefix+key, a.err)
	}
	return a.info, nil
}

// inspected is the state of a key, or the reason why it is unknown.
type inspected struct {
	info inspect.Info
	err  error
}

// inspect fetches the state of each key and, if queue is set, its waiters.
func (m *Manager) inspect(ctx context.Context, queue bool, keys ...string) []inspected {
	type answer struct {
		i int
		inspected
	}
	answers := make(chan answer, len(keys)) // room for answers that come when nobody waits any more
	all, open := make([]inspected, len(keys)), make(map[int]bool)
	if ctx.Err() == nil {
		m.Mu.Lock()
		for i, key := range keys {
			m.witness.Desk.Ask(key, queue, func(info inspect.Info, err error) { answers <- answer{i, inspected{info, err}} })
		}
		m.Exit()
	}
	for i := range keys {
		open[i] = true
	}
	timer := time.NewTimer(witness.MaxInspect)
	defer timer.Stop()
	for len(open) > 0 {
		var failure error
		select {
		case a := <-answers:
			all[a.i] = a.inspected
			delete(open, a.i)
			continue
		case <-ctx.Done():
			failure = fault.OfContext(ctx, nil)
		case <-m.Quit.Done():
			failure = fault.ErrClosed
		case <-timer.C:
			failure = fault.NoAnswerWithin(witness.MaxInspect)
		}
		for i := range open {
			all[i].err = failure
		}
		break
	}
	return all
}
