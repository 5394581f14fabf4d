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

// The client's timeout of 5 s is as long as a try lasts.
func TestTryWithAChosenValueGetsPastASilentConnection(t *testing.T) {
	const key = "{a}job"
	for _, kind := range topologies {
		t.Run(string(kind), func(t *testing.T) {
			eachAcquisition(t, kind, func(t *testing.T, w *world, _ map[string]acquisition) {
				silence(w)
				first, err := w.own.TryLock(w.ctx, key, ttl, redislock.WithValue("mine"))
				require.NoError(t, err)
				require.NoError(t, first.Unlock())

				// The silent connection times out under the next lock with that value.
				next, err := w.other.TryLock(w.ctx, key, ttl, redislock.WithValue("mine"))
				require.NoError(t, err)
				time.Sleep(patience)
				require.NoError(t, next.Unlock(), "the key was released for the first lock")
			})
		})
	}
}

// The first request is only late, and takes the key after the lock of the second has been released.
func TestLateRequestWithAChosenValueIsUndone(t *testing.T) {
	const key = "{a}job"
	for _, kind := range topologies {
		t.Run(string(kind), func(t *testing.T) {
			eachAcquisition(t, kind, func(t *testing.T, w *world, _ map[string]acquisition) {
				settle()
				w.own.network.roundTrip.Store(int64(9 * time.Second)) // for the requests that are written now
				time.AfterFunc(10*time.Millisecond, func() { w.own.network.roundTrip.Store(int64(usualRoundTrip)) })
				began := time.Now()
				require.NoError(t, w.own.Do(w.ctx, key, ttl, nothing, redislock.WithValue("mine")))
				require.Less(t, time.Since(began), 4500*time.Millisecond, "the first request has not been overtaken")
				time.Sleep(patience)
				require.Zero(t, w.servers.having(key))
			})
		})
	}
}

// The first request has run long ago, and only its reply is late. By then the value is the next lock's.
func TestLateReplyLeavesTheNextLockWithAChosenValueAlone(t *testing.T) {
	const key = "{a}job"
	for _, kind := range topologies {
		t.Run(string(kind), func(t *testing.T) {
			eachAcquisition(t, kind, func(t *testing.T, w *world, _ map[string]acquisition) {
				settle()
				began, mine := time.Now(), redislock.WithValue("mine")
				time.AfterFunc(usualRoundTrip/4, func() { w.own.network.roundTrip.Store(int64(9 * time.Second)) })
				time.AfterFunc(usualRoundTrip, func() { w.own.network.roundTrip.Store(int64(usualRoundTrip)) })
				brief, cancel := context.WithTimeout(w.ctx, 3600*time.Millisecond)
				defer cancel()
				first := w.own.Lock(brief, key, ttl, mine)
				time.Sleep(time.Second)
				require.Len(t, w.servers.stores, w.servers.having(key))
				for _, store := range w.servers.stores {
					require.NoError(t, store.Set(key, "another program's"))
				}
				require.Error(t, first.Wait().Err)
				settle()
				for _, store := range w.servers.stores {
					store.Del(key)
				}

				next, err := w.other.TryLock(w.ctx, key, ttl, mine)
				require.NoError(t, err)
				require.Less(t, time.Since(began), 4500*time.Millisecond, "the late reply has come already")
				time.Sleep(patience)
				require.NoError(t, next.Unlock())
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
