package queue

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestLocalCallersHandOverInMemory(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder, waiting := b.Queue(t, 10)
		require.NoError(t, holder.Unlock())
		token := holder.Token()
		trips := b.CountTrips()
		for i, l := range waiting {
			require.NoError(t, l.Wait().Err)
			synctest.Wait()
			for _, other := range waiting[i+1:] {
				require.False(t, harness.IsClosed(other.Settled()))
			}
			value, err := b.Server.Get("key")
			require.NoError(t, err)
			require.Equal(t, value, inside.ValueOf(l))
			require.Greater(t, l.Token(), token)
			token = l.Token()
			require.InDelta(t, time.Minute, time.Until(l.ValidUntil()), float64(2*time.Second))
			require.NoError(t, l.Unlock())
			require.Equal(t, token, l.Token())
		}
		require.Less(t, trips.Load(), int32(5))
		require.False(t, b.Server.Exists("key"))
		next := harness.Acquire(t, b.Another(t).Manager, "key", time.Minute)
		require.Greater(t, next.Token(), token)
		require.NoError(t, next.Unlock())
	})
}

// G20: who stands between two of them gets the key between them.
func TestLocalHandoverKeepsTheOrder(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		here, there := b.Manager, b.Another(t).Manager
		holder := harness.Acquire(t, there, "key", time.Minute)
		order, got := "aaaabbabbbaaaaab", make(chan byte, 20)
		for _, who := range []byte(order) {
			m := map[byte]*redislock.LockManager{'a': here, 'b': there}[who]
			l := m.Lock(ctx, "key", time.Minute)
			go func() {
				_ = l.Wait()
				got <- who
				_ = l.Unlock()
			}()
			time.Sleep(time.Millisecond)
		}
		require.NoError(t, holder.Unlock())
		for i := range order {
			require.Equal(t, order[i], <-got, "number %d", i)
		}
	})
}

// Whoever comes back to a place between two of them, as one who was cut off does, gets the key between them.
func TestLocalHandoverRespectsARejoiningWaitersPosition(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder, waiting := b.Queue(t, 6)
		queue := protocol.KeysOf("key").Queue
		between := b.Another(t).Manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		members, err := b.Server.ZMembers(queue)
		require.NoError(t, err)
		scores, err := b.Server.SortedSet(queue)
		require.NoError(t, err)
		_, err = b.Server.ZAdd(queue, scores[members[2]]+1, members[6])
		require.NoError(t, err)
		require.NoError(t, holder.Unlock())
		for _, l := range slices.Insert(waiting, 3, between) {
			harness.Serve(t, l)
		}
	})
}

// Where the way is long, the lock is passed on all the same; where it is longer than that, by way of Redis.
func TestLocalHandoverOnAHighLatencyLink(t *testing.T) {
	for _, way := range []time.Duration{20 * time.Millisecond, 2 * time.Second} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			b.Delay.Store(int64(way))
			defer b.Delay.Store(0)
			var order []int
			var callers sync.WaitGroup
			start := time.Now()
			for i := range 12 {
				callers.Go(func() {
					l := b.Manager.Lock(ctx, "key", 12*time.Second)
					if l.Wait().OK() {
						order = append(order, i)
					}
					_ = l.Unlock()
				})
				time.Sleep(time.Millisecond)
			}
			callers.Wait()
			require.Len(t, order, 12)
			require.IsIncreasing(t, order)
			t.Log(way, time.Since(start)/way)
		})
	}
}

// The first of a local handover returns from Unlock when Redis has said who follows, so that it cannot join the queue a round trip
// ahead of them. It does not wait for long, nor beyond its context.
func TestFirstUnlockOfALocalHandoverWaitsBrieflyForRedis(t *testing.T) {
	const way = time.Millisecond
	ended, cancel := context.WithCancel(ctx)
	cancel()
	for name, c := range map[string]struct {
		ctx    context.Context
		answer string // the part of a request that gets no answer
		takes  time.Duration
	}{
		"answered":      {ctx, "", way},
		"unanswered":    {ctx, protocol.DigestOf("local_handover.lua"), 5 * time.Millisecond},
		"context ended": {ended, "", 0},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				for _, l := range b.LocalHandover(t) { // now Redis knows the script
					harness.Serve(t, l)
				}
				holder, waiting := b.Queue(t, 6)
				if c.answer != "" {
					b.Swallows.Store(&c.answer)
				}
				b.Delay.Store(int64(way))
				require.NoError(t, holder.Unlock())
				require.NoError(t, waiting[0].Wait().Err)
				start := time.Now()
				require.NoError(t, waiting[0].Release(c.ctx))
				require.Equal(t, c.takes, time.Since(start))
				require.Equal(t, name == "answered", harness.IsClosed(waiting[1].Settled()))
				for _, l := range waiting[1:] {
					harness.Serve(t, l)
				}
			})
		})
	}
}

func TestLocalHandoverRenewsForEachHolder(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t, redislock.WithAutoRenew(2*time.Minute))
		for _, l := range waiting {
			require.NoError(t, l.Wait().Err)
			start := time.Now()
			time.Sleep(110 * time.Second)
			require.NoError(t, l.Err())
			if l != waiting[3] {
				require.NoError(t, l.Unlock())
				continue
			}
			<-l.Done()
			require.ErrorContains(t, l.Err(), "longest hold")
			require.InDelta(t, 2*time.Minute, time.Since(start), float64(time.Second))
		}
		require.False(t, b.Server.Exists("key"))
	})
}

func TestLocalHandoverEndsWithTheManager(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		require.NoError(t, waiting[0].Unlock())
		require.NoError(t, waiting[1].Wait().Err)
		require.True(t, harness.IsClosed(waiting[1].Contended()), "others want it")
		require.NoError(t, b.Manager.Close())
		for _, l := range waiting[2:] {
			require.ErrorIs(t, l.Wait().Err, redislock.ErrClosed)
		}
		require.NoError(t, waiting[1].Err())
		require.NoError(t, waiting[1].Unlock())
		require.False(t, b.Server.Exists("key"))
	})
}

// Who lets go of it for another process takes it along.
func TestLocalHandoverContinuesAfterADetach(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		require.NoError(t, waiting[0].Unlock())
		require.NoError(t, waiting[1].Wait().Err)
		handle := waiting[1].Handle()
		require.NoError(t, waiting[1].Detach())
		l, err := b.Another(t).Manager.Resume(ctx, handle, time.Minute)
		require.NoError(t, err)
		time.Sleep(time.Second)
		harness.RequireWaiting(t, waiting[2:]...)
		require.NoError(t, l.Unlock())
		for _, l := range waiting[2:] {
			harness.Serve(t, l)
		}
	})
}

func TestLocalHandoverCanBeSwitchedOff(t *testing.T) {
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithoutLocalHandover()}}, func(t *testing.T, b *harness.Bubble) {
		last := ""
		for _, l := range b.LocalHandover(t) {
			require.NoError(t, l.Wait().Err)
			require.NotEqual(t, last, inside.ValueOf(l))
			last = inside.ValueOf(l)
			value, err := b.Server.Get("key")
			require.NoError(t, err)
			require.Equal(t, last, value)
			require.NoError(t, l.Unlock())
		}
		require.False(t, b.Server.Exists("key"))
	})
}

func TestManyCallersOfOneProcess(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		managers := []*redislock.LockManager{b.Manager, b.Another(t).Manager}
		var callers sync.WaitGroup
		var token int64
		held := 0
		for i := range 40 {
			callers.Go(func() {
				for range 20 {
					l := managers[i%2].Lock(ctx, "key", time.Second)
					if !l.Wait().OK() {
						t.Error(l.Err())
						return
					}
					if held++; held > 1 {
						t.Error("two holders")
					}
					if l.Token() <= token {
						t.Errorf("token %d after %d", l.Token(), token)
					}
					token = l.Token()
					time.Sleep(time.Millisecond)
					held--
					if err := l.Unlock(); err != nil {
						t.Error(err)
					}
				}
			})
		}
		callers.Wait()
		synctest.Wait()
		require.Equal(t, []string{protocol.FenceKey}, b.Keys())
	})
}

// An extension beyond the TTL is for its caller alone: the next holder gets a lease of its own from Redis.
func TestLocalHandoverEndsWithALongerLease(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		require.NoError(t, waiting[0].Extend(ctx, time.Hour))
		require.NoError(t, waiting[0].Unlock())
		require.NoError(t, waiting[1].Wait().Err)
		synctest.Wait()
		require.LessOrEqual(t, b.Server.TTL("key"), time.Minute)
		for _, l := range waiting[1:] {
			harness.Serve(t, l)
		}
		require.False(t, b.Server.Exists("key"))
	})
}

// A small extension of the lease does not count as a more recent check with Redis than it was.
func TestExtendDoesNotTriggerAHandover(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		require.NoError(t, waiting[0].Extend(ctx, time.Minute+30*time.Millisecond))
		time.Sleep(32 * time.Millisecond)
		b.Server.Del("key")
		l := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		_ = waiting[0].Unlock()
		synctest.Wait()
		harness.RequireWaiting(t, waiting[1:]...)
		require.NoError(t, l.Unlock())
	})
}
