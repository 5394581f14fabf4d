package queue

import (
	"context"
	"fmt"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/mode"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// SetLimit sets how many permits the semaphore of a key has. It is called without the mutex.
func (k *Keeper) SetLimit(ctx context.Context, key string, limit int64) error {
	k.Mu.Lock()
	if k.Stopping {
		k.Mu.Unlock()
		return fault.ErrClosed
	}
	sl := k.slotOf(key)
	k.Running.Add(1) // so that Close joins it
	k.Mu.Unlock()
	within, cancel := context.WithTimeout(ctx, pipeline.MaxCallTime)
	defer cancel()
	answer := make(chan error, 1)
	go func() {
		defer k.Running.Done()
		ask := protocol.SetLimit{Keys: protocol.NewKeyArgs(key, key, sl.fence, sl.absent).All(), Limit: limit, Grants: sl.grants}
		client := k.clientFor(sl, pipeline.MaxAnswerTime)
		_, err := pipeline.Persist(within, client, func() (any, error) {
			return client.Do(context.Background(), ask.Append(nil, new(protocol.Loaded))...).Result()
		})
		answer <- err
	}()
	select {
	case err := <-answer:
		return err
	case <-within.Done():
	}
	if ctx.Err() != nil {
		return fault.OfContext(ctx, nil)
	}
	return fault.NoAnswerWithin(pipeline.MaxCallTime)
}

// beyond returns the reason why a caller can never have its permits.
func (t *ticket) beyond(limit int64) error {
	s := t.Options.Share
	if s.Weight <= limit {
		return fault.Causes(fault.ErrLimit, fmt.Errorf("%d permits are in force, and the caller names %d", limit, s.Limit))
	}
	return fault.Causes(fault.ErrLimit, fmt.Errorf("%d permits are wanted of %d", s.Weight, limit))
}

// askOfLimit confirms the waiters that may want more permits than there are, or name a limit other than the one in
// force. Redis has turned a local waiter away for one of these reasons.
func (k *Keeper) askOfLimit(ln *line) {
	for t := ln.first(); t != ln.unsent; t = t.next() {
		if t.joined && t.Mode() == mode.Permits {
			k.confirm(t)
		}
	}
}
