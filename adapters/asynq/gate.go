package asynqlock

import (
	"context"
	"sync"

	"github.com/redislock/redislock"
)

// gates let one task at a time wait in Redis for a key. The others wait in memory, in the order of their arrival.
//
// Redis cannot tell at once that a machine has vanished, so a waiter that it leaves behind can block a place for a whole
// lease, and a crowd of them all places.
type gates struct {
	mu    sync.Mutex
	byKey map[string]*gate
}

type gate struct {
	front chan struct{} // full while a task waits in Redis
	tasks int           // that one, and those behind it
}

// pass calls wait once the key's earlier tasks have finished waiting, unless ctx ends first.
func (gs *gates) pass(ctx context.Context, key string, wait func() (*redislock.Lock, error)) (*redislock.Lock, error) {
	gs.mu.Lock()
	g := gs.byKey[key]
	if g == nil {
		g = &gate{front: make(chan struct{}, 1)}
		gs.byKey[key] = g
	}
	g.tasks++
	gs.mu.Unlock()
	defer func() {
		gs.mu.Lock()
		defer gs.mu.Unlock()
		if g.tasks--; g.tasks == 0 {
			delete(gs.byKey, key)
		}
	}()
	select {
	case g.front <- struct{}{}:
		defer func() { <-g.front }()
		return wait()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
