package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"runtime/pprof"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// These tests ask what is left afterwards, and what piles up meanwhile.

// requests makes contexts, and counts how many of them are still in memory.
type requests []weak.Pointer[[64]byte]

func (r *requests) context() context.Context {
	request := new([64]byte)
	*r = append(*r, weak.Make(request))
	return context.WithValue(ctx, r, request)
}

func (r *requests) kept() (n int) {
	synctest.Wait()
	runtime.GC()
	for _, request := range *r {
		if request.Value() != nil {
			n++
		}
	}
	return n
}

// The server of a bubble publishes no keyspace events, like one with its default configuration.
func TestKeyspaceWatchEndsOnRelease(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *harness.Bubble, *redislock.Lock){
		"unlocked": func(t *testing.T, _ *harness.Bubble, l *redislock.Lock) { require.NoError(t, l.Unlock()) },
		"expired":  func(*testing.T, *harness.Bubble, *redislock.Lock) { time.Sleep(time.Minute) },
		"detached": func(t *testing.T, _ *harness.Bubble, l *redislock.Lock) { require.NoError(t, l.Detach()) },
		"broken":   func(t *testing.T, b *harness.Bubble, _ *redislock.Lock) { b.BreakGently(t) },
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				l := harness.Acquire(t, b.Manager, "key", time.Minute)
				time.Sleep(3 * time.Second)
				require.Len(t, b.Server.PubSubChannels("__keyspace@*"), 1)
				end(t, b, l)
				time.Sleep(2 * time.Second)
				require.Empty(t, b.Server.PubSubChannels("__keyspace@*"))
				require.Empty(t, inside.Of(b.Manager).Leftovers())
			})
		})
	}
}

func TestKeyspaceWatchPassesToTheRemainingReader(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		first := harness.AcquireRead(t, b.Manager, "key", time.Minute)
		time.Sleep(3 * time.Second)
		second := harness.AcquireRead(t, b.Manager, "key", time.Minute)
		time.Sleep(3 * time.Second)
		require.NoError(t, first.Unlock())
		time.Sleep(3 * time.Second)
		require.Len(t, b.Server.PubSubChannels("__keyspace@*"), 1)
		require.NoError(t, second.Unlock())
	})
}

func TestReleasedMultiKeyLockLeavesTheProfile(t *testing.T) {
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithProfile()}}, func(t *testing.T, b *harness.Bubble) {
		released := harness.AcquireAll(t, b.Manager, []string{"a", "b"}, time.Minute)
		harness.AcquireAll(t, b.Manager, []string{"c", "d"}, time.Minute)
		require.Equal(t, 2, pprof.Lookup("redislock.held").Count())
		require.NoError(t, released.Unlock())
		time.Sleep(2 * time.Minute)
		require.Zero(t, pprof.Lookup("redislock.held").Count())
	})
}

func TestLockLostInALocalHandoverDoesNotDelayTryLock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		locks := b.LocalHandover(t)
		require.NoError(t, locks[0].Unlock())
		require.NoError(t, locks[1].Wait().Err)
		b.Server.Del("key")
		require.ErrorIs(t, locks[1].Extend(ctx, time.Minute), redislock.ErrLost) // and it is never unlocked
		harness.RequireServedInOrder(t, locks[2:])

		require.NoError(t, b.Server.Set("key", "another's"))
		harness.RequireTakesAtMost(t, 0, func() {
			_, err := b.Manager.TryLock(ctx, "key", time.Minute)
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
		})
		time.Sleep(2 * time.Second)
		require.Empty(t, inside.Of(b.Manager).Leftovers())
	})
}

func TestDetachedLockDoesNotRetainItsContext(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var r requests
		holder := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		l := b.Manager.Lock(r.context(), "key", time.Hour)
		time.Sleep(time.Second)
		require.NoError(t, holder.Unlock())
		require.NoError(t, l.Wait().Err)
		require.NoError(t, l.Detach())
		require.Zero(t, r.kept())
	})
}

// The server accepts connections and answers nothing, so no request gets past the handshake.
func TestOutageRetainsOnlyPendingCalls(t *testing.T) {
	harness.SkipIfShort(t)
	for _, deadline := range []time.Duration{300 * time.Millisecond, 4 * time.Second} { // the longer one has copies sent
		t.Run(deadline.String(), func(t *testing.T) {
			b := &harness.Bubble{Options: func(o *redis.Options) { o.PoolSize = 200 }}
			harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) {
				require.NoError(t, harness.Acquire(t, b.Manager, "first", time.Minute).Unlock())
				synctest.Wait()
				var keysServed sync.Map
				b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
					err := next(ctx, cmds)
					for _, cmd := range cmds {
						for _, arg := range cmd.Args() {
							if key, _ := arg.(string); err == nil && strings.HasPrefix(key, "order:") {
								keysServed.Store(key, true)
							}
						}
					}
					return err
				}))
				b.Frozen.Store(true)
				b.Cut()
				const rate, seconds = 10, 120
				var calls sync.WaitGroup
				for i := range rate * seconds {
					calls.Go(func() {
						within, cancel := context.WithTimeout(ctx, deadline)
						defer cancel()
						b.Manager.Lock(within, fmt.Sprint("order:", i), time.Hour).Wait()
					})
					time.Sleep(time.Second / rate)
				}
				calls.Wait()
				require.Less(t, len(inside.Of(b.Manager).Leftovers()), 25*rate, "more than the calls of one attempt to connect")

				b.Frozen.Store(false)
				b.Cut()
				time.Sleep(time.Minute)
				require.Less(t, len(maps.Collect(keysServed.Range)), 25*rate, "likewise for the server that comes back")
				require.Empty(t, inside.Of(b.Manager).Leftovers())
			})
		})
	}
}

// A request that gets its connection after its caller has left is undone like any that comes late.
func TestRequestThatIsWrittenAfterItsCallerLeftIsUndone(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "first", time.Minute).Unlock())
		synctest.Wait()
		b.Cut()
		b.Delay.Store(int64(800 * time.Millisecond))
		within, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		require.Error(t, b.Manager.Lock(within, "key", time.Hour).Wait().Err)
		harness.Eventually(t, "the request has run", func() bool { return b.Server.Exists("key") })
		time.Sleep(time.Minute)
		require.False(t, b.Server.Exists("key"))
	})
}

func TestCallsForAQuorumNodeThatHangsDoNotPileUp(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		require.NoError(t, harness.Acquire(t, p.LockManager, "first", time.Minute).Unlock())
		synctest.Wait()
		p.Ways[2].Frozen.Store(true)
		var answered atomic.Int32
		for i := range 1500 { // more than a node that hangs takes off the queue meanwhile
			go func() {
				if _, err := p.Inspect(ctx, fmt.Sprint("order:", i)); err == nil {
					answered.Add(1)
				}
			}()
		}
		time.Sleep(15 * time.Second)
		require.EqualValues(t, 1500, answered.Load())

		before := q.Servers[2].CommandCount()
		p.Ways[2].Frozen.Store(false)
		time.Sleep(time.Minute)
		require.Less(t, q.Servers[2].CommandCount()-before, 100, "it gets the calls that nobody waits for")
	})
}

func TestClusterManagerForgetsIdleSlots(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	m, err := redislock.NewLockManager(redistest.StartCluster(t, 3, 0).Client(nil))
	require.NoError(t, err)
	defer m.Close()
	held := harness.Acquire(t, m, "held", time.Hour)
	harness.AllAtOnce(t, m, 500, func(i int) string { return fmt.Sprint("order:", i) })
	harness.Eventually(t, "the slots are forgotten", func() bool { return inside.Of(m).Slots() < 100 })

	next := m.Lock(ctx, "held", time.Hour) // in a new record of that slot
	require.NoError(t, held.Unlock())
	harness.Serve(t, next)
}

func TestRepeatedLogRecordsAreCountedAndSuppressed(t *testing.T) {
	harness.SkipIfShort(t)
	var log harness.LogBuffer
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithLogger(log.Logger())}}, func(t *testing.T, b *harness.Bubble) {
		var err error
		for i := range 200 {
			l := b.Manager.Lock(ctx, fmt.Sprint("order:", i), time.Second)
			err = errors.Join(err, l.Wait().Err)
		}
		require.NoError(t, err)
		time.Sleep(2 * time.Minute)
		require.Equal(t, 50, strings.Count(log.String(), `msg="redislock: lock lost"`))
		require.Contains(t, log.String(), `msg="redislock: records were omitted" message="redislock: lock lost" count=150`)
	})
}
