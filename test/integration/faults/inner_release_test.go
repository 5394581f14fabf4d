package faults

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
	"github.com/redislock/redislock/test/integration/harness"
)

// The wait for the release of a lock that is held inside another.

type job = func(context.Context) error

// An innerCall runs a function under a lock on "inner".
type innerCall func(ctx context.Context, m *redislock.LockManager, fn job) error

func innerDo(opts ...redislock.LockOption) innerCall {
	return func(ctx context.Context, m *redislock.LockManager, fn job) error {
		return m.Do(ctx, "inner", time.Minute, fn, opts...)
	}
}

// releaseWaitInStall returns how long a call waits for its release if Redis stalls in its function. The key must be free
// after the stall.
func releaseWaitInStall(ctx context.Context, t *testing.T, m *redislocktest.Manager, call innerCall) time.Duration {
	t.Helper()
	var returned time.Time
	require.NoError(t, call(ctx, m.LockManager, func(context.Context) error {
		synctest.Wait()
		m.Slow(time.Hour)
		returned = time.Now()
		return nil
	}))
	waited := time.Since(returned)
	m.Slow(0)
	time.Sleep(5 * time.Second)
	info, err := m.Inspect(t.Context(), "inner")
	require.NoError(t, err)
	require.True(t, info.Free)
	return waited
}

func TestInnerReleaseLeavesHalfOfTheDeadline(t *testing.T) {
	for name, call := range map[string]innerCall{
		"Do": innerDo(),
		"RDo": func(ctx context.Context, m *redislock.LockManager, fn job) error {
			return m.RDo(ctx, "inner", time.Minute, fn)
		},
		"permit": func(ctx context.Context, m *redislock.LockManager, fn job) error {
			return m.Semaphore("inner", 2).Do(ctx, 1, time.Minute, fn)
		},
		"DoAll": func(ctx context.Context, m *redislock.LockManager, fn job) error {
			return m.DoAll(ctx, []string{"inner", "other"}, time.Minute, fn)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := redislocktest.New(t)
				request, cancel := context.WithTimeout(harness.InsideOf(t, harness.Acquire(t, m.LockManager, "outer", time.Hour)), 3*time.Second)
				defer cancel()
				require.Equal(t, 1500*time.Millisecond, releaseWaitInStall(request, t, m, call))
			})
		})
	}
}

func TestInnerReleaseLeavesHalfOfTheShortestOuterLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := redislocktest.New(t)
		items := harness.AcquireAll(t, m.LockManager, []string{"a", "b"}, 6*time.Second, redislock.WithLossMargin(2*time.Second))
		long := harness.Acquire(t, m.Another(), "long", time.Hour)
		inside, cancel := long.Context(harness.InsideOf(t, items))
		defer cancel()
		left := time.Until(items.ValidUntil()) - 2*time.Second
		require.InDelta(t, left/2, releaseWaitInStall(inside, t, m, innerDo()), float64(10*time.Millisecond))
	})
}

func TestReleaseIsAwaitedInFullUnlessAnOuterLockGains(t *testing.T) {
	const grace = time.Second // after the context has ended
	for name, c := range map[string]struct {
		nested   bool
		call     innerCall
		deadline time.Duration
		want     time.Duration
	}{
		"no outer lock":          {false, innerDo(), 3 * time.Second, 3*time.Second + grace},
		"a chosen value":         {true, innerDo(redislock.WithValue("mine")), 3 * time.Second, 3*time.Second + grace},
		"plenty of time":         {true, innerDo(), time.Minute, 10 * time.Second},
		"not overdue in time":    {true, innerDo(), 400 * time.Millisecond, 400*time.Millisecond + grace},
		"overdue after the half": {true, innerDo(), 800 * time.Millisecond, 500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, parent := redislocktest.New(t), t.Context()
				if outer := harness.Acquire(t, m.LockManager, "outer", time.Hour); c.nested {
					parent = harness.InsideOf(t, outer)
				}
				request, cancel := context.WithTimeout(parent, c.deadline)
				defer cancel()
				require.Equal(t, c.want, releaseWaitInStall(request, t, m, c.call))
			})
		})
	}
}

func TestInnerReleaseInAQuorumLeavesHalfOfTheDeadline(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		outer := harness.Acquire(t, p.LockManager, "outer", time.Hour)
		request, cancel := context.WithTimeout(harness.InsideOf(t, outer), 1200*time.Millisecond)
		defer cancel()
		began := time.Now()
		require.NoError(t, p.Do(request, "inner", time.Minute, func(context.Context) error {
			synctest.Wait()
			for _, way := range p.Ways {
				way.GoAway()
			}
			return nil
		}))
		require.Equal(t, 600*time.Millisecond, time.Since(began))
		for _, way := range p.Ways {
			way.ComeBack()
		}
		time.Sleep(10 * time.Second)
		q.RequireFree("inner")
		require.NoError(t, outer.Unlock())
	})
}
