package harness

import (
	"context"
	"slices"
	"sync"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// What a bubble needs in order to work with the lowest supported go-redis.

// closeLeaked closes the connections that go-redis before 9.23 leaves open: those whose handshake has failed.
func (b *Bubble) closeLeaked() {
	for _, other := range b.Others {
		other.closeLeaked()
	}
	if redistest.GoRedisAtLeast(23) {
		return
	}
	b.Mu.Lock()
	defer b.Mu.Unlock()
	for _, c := range b.Conns {
		_ = c.Close()
	}
}

// AddHook adds a hook for commands or pipelines to a client that may be in use. Before go-redis 9.22, AddHook would be
// a data race.
func (b *Bubble) AddHook(hook redis.Hook) {
	if b.late == nil {
		b.Client.AddHook(hook)
		return
	}
	b.late.mu.Lock()
	defer b.late.mu.Unlock()
	b.late.hooks = append(b.late.hooks, hook)
}

// allowLateHooks prepares a new client for AddHook.
func (b *Bubble) allowLateHooks() {
	if !redistest.GoRedisAtLeast(22) {
		b.late = new(lateHooks)
		b.Client.AddHook(b.late)
	}
}

// lateHooks is a hook that calls a growing list of others.
type lateHooks struct {
	mu    sync.Mutex
	hooks []redis.Hook
}

// inLateHooks wraps next in the hooks, the first outermost.
func inLateHooks[F any](h *lateHooks, next F, wrap func(redis.Hook, F) F) F {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, hook := range slices.Backward(h.hooks) {
		next = wrap(hook, next)
	}
	return next
}

func (h *lateHooks) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h *lateHooks) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		return inLateHooks(h, next, redis.Hook.ProcessHook)(ctx, cmd)
	}
}

func (h *lateHooks) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		return inLateHooks(h, next, redis.Hook.ProcessPipelineHook)(ctx, cmds)
	}
}
