package api

import (
	"testing"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// A pair is two processes that share their locks in fake time.
type pair struct {
	own, other *redislock.LockManager
	ways       []*harness.Bubble // of own, to each server
	shares     bool              // there are readers and permits
}

// onEachBackend runs a test with a queue, with polling and in a quorum.
func onEachBackend(t *testing.T, test func(t *testing.T, p pair), opts ...redislock.Option) {
	for name, more := range map[string][]redislock.Option{"queue": nil, "polling": {redislock.WithPolling(50 * time.Millisecond)}} {
		t.Run(name, func(t *testing.T) {
			harness.InBubbleOf(t, &harness.Bubble{Own: append(more, opts...)}, func(t *testing.T, b *harness.Bubble) {
				test(t, pair{b.Manager, b.Another(t).Manager, []*harness.Bubble{b}, more == nil})
			})
		})
	}
	t.Run("quorum", func(t *testing.T) {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			own := q.Process(opts...)
			p := pair{own: own.LockManager, other: q.Process(opts...).LockManager}
			for _, way := range own.Ways {
				p.ways = append(p.ways, &way.Bubble)
			}
			test(t, p)
		})
	})
}
