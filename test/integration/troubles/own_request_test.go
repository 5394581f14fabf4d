package troubles

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
)

// Redis runs the request of a try whose caller has left, and the caller tries again. False and nil would say that somebody
// else does the job.
func TestTryIsNotRefusedByItsManagersAbandonedRequest(t *testing.T) {
	const key = "{a}job"
	for _, kind := range topologies {
		for stays, want := range map[time.Duration]verdict{time.Second: done, time.Minute: unavailable} {
			t.Run(fmt.Sprint(kind, "/", stays), func(t *testing.T) {
				eachAcquisition(t, kind, func(t *testing.T, w *world, _ map[string]acquisition) {
					var abandoned atomic.Pointer[string]
					w.own.network.tap.Store(new(func(command []string) {
						for _, word := range command {
							if _, _, ok := ownvalue.Parse(word); ok {
								abandoned.CompareAndSwap(nil, &word)
							}
						}
					}))
					w.own.network.roundTrip.Store(int64(100 * time.Millisecond))
					brief, cancel := context.WithTimeout(w.ctx, 10*time.Millisecond)
					defer cancel()
					_, err := w.own.TryDo(brief, key, ttl, nothing)
					require.ErrorIs(t, err, context.DeadlineExceeded)
					time.Sleep(lateRequests)
					for _, store := range w.servers.stores {
						require.NoError(t, store.Set(key, *abandoned.Load()))
						store.SetTTL(key, stays)
					}

					ran, err := w.own.TryDo(w.ctx, key, ttl, nothing)
					require.Equal(t, want, verdictOf(err), err)
					require.Equal(t, want == done, ran)
				})
			})
		}
	}
}

// The cleanup of an abandoned request frees the key between the claim's SET NX and its MGET, which then names no holder.
func TestTryAsksAgainIfItsClaimFindsNoHolder(t *testing.T) {
	const key = "{a}job"
	for _, kind := range topologies {
		if kind == quorum {
			continue // a vote is one script
		}
		t.Run(string(kind), func(t *testing.T) {
			eachAcquisition(t, kind, func(t *testing.T, w *world, _ map[string]acquisition) {
				require.NoError(t, w.own.Do(w.ctx, key, ttl, nothing)) // a slot's first call is a script
				settle()
				store := w.servers.stores[0]
				require.NoError(t, store.Set(key, "about to go"))
				var staged atomic.Bool
				w.own.network.tap.Store(new(func(command []string) {
					if command[0] == "mget" && staged.CompareAndSwap(false, true) {
						w.own.network.roundTrip.Store(int64(4 * usualRoundTrip))
						time.AfterFunc(usualRoundTrip, func() { store.Del(key) })
					}
				}))

				ran, err := w.own.TryDo(w.ctx, key, ttl, nothing)
				require.True(t, staged.Load())
				require.NoError(t, err)
				require.True(t, ran)
			})
		})
	}
}

// A try gets a new secret when a release of its earlier vote may still arrive. That vote has arrived late at all nodes.
func TestTryIsNotRefusedByItsOwnEarlierVote(t *testing.T) {
	const key = "{a}job"
	eachAcquisition(t, quorum, func(t *testing.T, w *world, _ map[string]acquisition) {
		settle()
		var staged atomic.Bool
		w.own.network.tap.Store(new(func(command []string) {
			for _, word := range command {
				if manager, number, ok := ownvalue.Parse(word); ok && staged.CompareAndSwap(false, true) {
					for _, store := range w.servers.stores {
						_ = store.Set(key, fmt.Sprintf("%s.%d.AnEarlierSecret0", manager, number))
						store.SetTTL(key, time.Second)
					}
				}
			}
		}))

		ran, err := w.own.TryDo(w.ctx, key, ttl, nothing)
		require.True(t, staged.Load())
		require.NoError(t, err)
		require.True(t, ran)
	})
}

// nearlyTimedOut is a delay that ends within the client's timeout, long after its connection counts as silent.
const nearlyTimedOut = 4500 * time.Millisecond

// A second request could not tell whether the first has written the value that it finds.
func TestLateRequestWithAChosenValueDoesNotTakeAHeldKey(t *testing.T) {
	const key = "{a}job"
	for _, kind := range topologies {
		t.Run(string(kind), func(t *testing.T) {
			eachAcquisition(t, kind, func(t *testing.T, w *world, _ map[string]acquisition) {
				holder, err := w.other.TryLock(w.ctx, key, time.Minute, redislock.WithValue("ours"))
				require.NoError(t, err)
				settle()
				time.AfterFunc(usualRoundTrip/4, func() { w.own.network.roundTrip.Store(int64(2 * nearlyTimedOut)) }) // for the reply
				time.AfterFunc(usualRoundTrip, func() { w.own.network.roundTrip.Store(int64(usualRoundTrip)) })

				ran, _ := w.own.TryDo(w.ctx, key, time.Minute, nothing, redislock.WithValue("ours"))
				require.False(t, ran)
				time.Sleep(2 * nearlyTimedOut)
				require.NoError(t, holder.Unlock())
			})
		})
	}
}

func TestManagerHasANameAfterRedisHasLostItsData(t *testing.T) {
	for _, kind := range topologies {
		for name, times := range map[string]struct{ idle, held time.Duration }{
			"a stuck lock": {0, 3 * time.Second}, "a minute later": {61 * time.Second, 100 * time.Millisecond},
		} {
			t.Run(fmt.Sprint(kind, "/", name), func(t *testing.T) {
				eachAcquisition(t, kind, func(t *testing.T, w *world, _ map[string]acquisition) {
					settle()
					for _, store := range w.servers.stores {
						store.FlushAll()
					}
					time.Sleep(times.idle)
					_, err := w.own.Acquire(w.ctx, "{a}key", ttl)
					require.NoError(t, err)
					time.Sleep(times.held)

					info, err := w.other.Inspect(w.ctx, "{a}key")
					require.NoError(t, err)
					require.Equal(t, "own", info.Holders[0].Owner)
					require.NotZero(t, info.Holders[0].PID)
				})
			})
		}
	}
}
