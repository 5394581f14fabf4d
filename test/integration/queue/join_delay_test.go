package queue

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// joinDelayWay is the round trip in these tests.
const joinDelayWay = time.Millisecond

// A departure is a batch that has joins.
type departure struct {
	at       time.Time
	joins    int
	releases bool // a release goes before them
}

// A turn is five callers of one manager, the first of which has just been granted the key.
type turn struct {
	*harness.Bubble
	callers []*redislock.Lock

	mu   sync.Mutex
	sent []departure
}

// beginTurn has the holder, a lock of the given manager, hand the key to the first of five callers.
func beginTurn(t *testing.T, b *harness.Bubble, from *redislock.LockManager) *turn {
	for _, l := range b.LocalHandover(t) { // now there are connections, and Redis knows the scripts
		harness.Serve(t, l)
	}
	b.Delay.Store(int64(joinDelayWay))
	for range 40 { // and the manager knows the round trip
		harness.Serve(t, b.Manager.Lock(ctx, "other", time.Minute))
	}
	u, holder := &turn{Bubble: b}, harness.Acquire(t, from, "key", time.Minute)
	for range 5 {
		u.callers = append(u.callers, b.Manager.Lock(ctx, "key", time.Minute))
		time.Sleep(10 * joinDelayWay)
	}
	b.AddHook(harness.PipelineHook(u.note))
	require.NoError(t, holder.Unlock())
	require.NoError(t, u.callers[0].Wait().Err)
	return u
}

func (u *turn) note(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
	if joins := harness.JoinsIn(cmds...); joins > 0 {
		u.mu.Lock()
		u.sent = append(u.sent, departure{time.Now(), joins, harness.IsScript(cmds[0], "release.lua")})
		u.mu.Unlock()
	}
	return next(ctx, cmds)
}

// come adds a caller, and returns when it came.
func (u *turn) come() time.Time {
	u.callers = append(u.callers, u.Manager.Lock(ctx, "key", time.Minute))
	synctest.Wait()
	return time.Now()
}

// departures returns the batches with joins that have been sent by now.
func (u *turn) departures() []departure {
	synctest.Wait()
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Clone(u.sent)
}

// serveFrom serves the remaining callers, in their order.
func (u *turn) serveFrom(t *testing.T, first int) {
	for _, l := range u.callers[first:] {
		harness.Serve(t, l)
	}
}

// The last caller of a local handover can then join as soon as its Unlock returns, a round trip before the next process does.
func TestJoinsAreBatchedWithTheReleaseOfAQuickLocalHandover(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		u := beginTurn(t, b, b.Another(t).Manager)
		var early, last time.Time
		for i := range 5 {
			harness.Serve(t, u.callers[i])
			early, last = last, u.come()
		}
		require.Equal(t, []departure{{early, 4, true}, {last, 1, false}}, u.departures())
		u.serveFrom(t, 5)
	})
}

func TestLocalHandoverDelaysAJoinByAtMostOneRTT(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		u := beginTurn(t, b, b.Another(t).Manager)
		harness.Serve(t, u.callers[0])
		came := u.come()
		require.Empty(t, u.departures())
		time.Sleep(joinDelayWay) // the second caller keeps the lock
		require.Len(t, u.departures(), 1)
		require.WithinDuration(t, came.Add(joinDelayWay), u.departures()[0].at, joinDelayWay/10)
		u.serveFrom(t, 1)
	})
}

func TestAlreadyDelayedJoinDoesNotWaitForALocalHandover(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		u := beginTurn(t, b, b.Another(t).Manager)
		time.Sleep(joinDelayWay / 4)
		came := u.come()
		u.come()
		harness.Serve(t, u.callers[0])
		time.Sleep(joinDelayWay / 4)
		require.Equal(t, []departure{{came, 1, false}, {came.Add(joinDelayWay), 1, false}}, u.departures())
		u.serveFrom(t, 1)
	})
}

func TestJoinIsNotDelayedByASlowOrOngoingLocalHandover(t *testing.T) {
	for name, c := range map[string]struct {
		own  bool
		hold time.Duration
	}{
		"the key was here before":          {own: true},
		"the first holder is not so quick": {hold: joinDelayWay * 5 / 4},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				from := b.Manager
				if !c.own {
					from = b.Another(t).Manager
				}
				u := beginTurn(t, b, from)
				time.Sleep(c.hold)
				harness.Serve(t, u.callers[0])
				require.Equal(t, []departure{{u.come(), 1, false}}, u.departures())
				u.serveFrom(t, 1)
			})
		})
	}
}
