package queue

import (
	"context"
	"fmt"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/mode"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// SetLimit sets how many permits the semaphore of a key has. The caller does not hold the mutex.
func (m *Keeper) SetLimit(ctx context.Context, key string, limit int64) error {
	m.Mu.Lock()
	if m.Stopping {
		m.Mu.Unlock()
		return fault.ErrClosed
	}
	sl := m.slotOf(key)
	m.Running.Add(1) // so that Close joins it
	m.Mu.Unlock()
	answer := make(chan error, 1)
	go func() {
		defer m.Running.Done()
		ask := protocol.SetLimit{Keys: protocol.ScriptKeys(key, key, sl.fence), Limit: limit, Grants: sl.grants}
		_, err := pipeline.Persist(ctx, func() (any, error) {
			return m.request(sl, pipeline.MaxAnswerTime, ask.Append(nil, new(protocol.Loaded)))
		})
		answer <- err
	}()
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return fault.OfContext(ctx, nil)
	}
}

// beyond says why a caller can never have its permits.
func (l *ticket) beyond(limit int64) error {
	s := l.Options.Share
	if s.Weight <= limit {
		return fault.Causes(fault.ErrLimit, fmt.Errorf("%d permits are in force, and the caller names %d", limit, s.Limit))
	}
	return fault.Causes(fault.ErrLimit, fmt.Errorf("%d permits are wanted of %d", s.Weight, limit))
}

// askOfLimit has those ask who may want more permits than there are, or name another limit
// than is in force: Redis has sent somebody here away for that. The caller holds the mutex.
func (m *Keeper) askOfLimit(ln *line) {
	for l := ln.first(); l != ln.unsent; l = l.next() {
		if l.joined && l.Mode() == mode.Permits {
			m.confirm(l)
		}
	}
}
