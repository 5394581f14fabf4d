package api

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// This file tests that a wait timeout tells a busy key from a silent Redis.

const knownLease = 3 * time.Second

// waitsForKey are the kinds of call that wait for "key".
var waitsForKey = map[string]func(context.Context, *redislock.LockManager, ...redislock.LockOption) error{
	"lock": func(ctx context.Context, m *redislock.LockManager, opts ...redislock.LockOption) error {
		return m.Lock(ctx, "key", knownLease, opts...).Wait().Err
	},
	"reader": func(ctx context.Context, m *redislock.LockManager, opts ...redislock.LockOption) error {
		return m.RLock(ctx, "key", knownLease, opts...).Wait().Err
	},
	"permit": func(ctx context.Context, m *redislock.LockManager, opts ...redislock.LockOption) error {
		_, err := m.Semaphore("key", 1).Acquire(ctx, 1, knownLease, opts...)
		return err
	},
	"several keys": func(ctx context.Context, m *redislock.LockManager, opts ...redislock.LockOption) error {
		return m.LockAll(ctx, []string{"key", "second"}, knownLease, opts...).Wait().Err
	},
}

// freezeBehindHolder gives the bubble's manager a waiter for a key that has the given lease, and then freezes Redis.
// The waiter keeps the key's last known state in the manager.
func freezeBehindHolder(t *testing.T, b *harness.Bubble, holder *redislock.LockManager, lease time.Duration) (thaw func()) {
	harness.Acquire(t, holder, "key", lease)
	b.Manager.Lock(ctx, "key", knownLease)
	time.Sleep(100 * time.Millisecond)
	return freeze(b)
}

func freeze(b *harness.Bubble) (thaw func()) {
	synctest.Wait()
	b.Frozen.Store(true)
	return func() {
		b.Frozen.Store(false)
		b.Cut()
		time.Sleep(10 * time.Second) // for the cleanup, which Close would not have the time for
	}
}

func requireOutage(t *testing.T, err error) {
	t.Helper()
	require.ErrorIs(t, err, redislock.ErrUnavailable)
	require.NotErrorAs(t, err, new(*redislock.HeldError))
}

func TestSilentRedisIsNotCalledABusyKey(t *testing.T) {
	harness.SkipIfShort(t)
	for kind, call := range waitsForKey {
		// A call for several keys is still trying them when the first wait ends, and is in line when the second does.
		for _, wait := range []time.Duration{500 * time.Millisecond, 4 * time.Second} {
			for _, own := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%v/own holder %t", kind, wait, own), func(t *testing.T) {
					harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
						holder := b
						if !own {
							holder = b.Another(t)
						}
						defer freezeBehindHolder(t, b, holder.Manager, knownLease)()
						time.Sleep(knownLease + time.Second)
						err := call(ctx, b.Manager, redislock.WithWaitTimeout(wait))
						require.ErrorIs(t, err, redislock.ErrNotAcquired)
						require.NotErrorIs(t, err, context.DeadlineExceeded)
						require.NotErrorAs(t, err, new(*redislock.HeldError))
						if kind != "several keys" { // which asks for no holder
							require.ErrorContains(t, err, "no answer from Redis")
						}
					})
				})
			}
		}
	}
}

// Each caller in turn becomes the first in line, whose own request is sent again and again.
func TestSilentRedisIsNotCalledABusyKeyInAStreamOfCalls(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Client.Set(ctx, "key", "another program", knownLease).Err())
		var calls []*redislock.Lock
		for i := range 15 {
			calls = append(calls, b.Manager.Lock(ctx, "key", knownLease, redislock.WithWaitTimeout(6*time.Second)))
			time.Sleep(2 * time.Second)
			if i == 0 {
				defer freeze(b)()
			}
		}
		for _, l := range calls {
			requireOutage(t, l.Wait().Err)
		}
	})
}

func TestSilentRedisIsNotCalledABusyKeyAfterTheClientsTimeouts(t *testing.T) {
	impatient := &harness.Bubble{Options: func(o *redis.Options) { o.ReadTimeout, o.MaxRetries = 100*time.Millisecond, -1 }}
	harness.InBubbleOf(t, impatient, func(t *testing.T, b *harness.Bubble) {
		defer freezeBehindHolder(t, b, b.Another(t).Manager, knownLease)()
		time.Sleep(knownLease + time.Second)
		err := b.Manager.LockAll(ctx, []string{"key", "second"}, time.Minute, redislock.WithWaitTimeout(7*time.Second)).Wait().Err
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NotErrorAs(t, err, new(*redislock.HeldError))
	})
}

func TestSilentQuorumIsNotCalledABusyKey(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		harness.Acquire(t, q.Process().LockManager, "key", knownLease)
		p := q.Process()
		p.Lock(ctx, "key", knownLease)
		time.Sleep(100 * time.Millisecond)
		for _, way := range p.Ways {
			way.Frozen.Store(true)
			defer way.Frozen.Store(false)
		}
		time.Sleep(knownLease + time.Second)
		err := waitsForKey["lock"](ctx, p.LockManager, redislock.WithWaitTimeout(500*time.Millisecond))
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NotErrorAs(t, err, new(*redislock.HeldError))
	})
}

func TestSilentRedisOutweighsTheLastKnownLease(t *testing.T) {
	const wait = 6 * time.Second
	for name, c := range map[string]struct {
		lease      time.Duration
		byDeadline bool
	}{
		"the lease lasts":          {lease: time.Minute},
		"the lease has just ended": {lease: time.Second + wait - 500*time.Millisecond},
		"the context ends":         {lease: knownLease, byDeadline: true},
	} {
		for kind, call := range waitsForKey {
			t.Run(name+"/"+kind, func(t *testing.T) {
				harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
					defer freezeBehindHolder(t, b, b.Another(t).Manager, c.lease)()
					time.Sleep(time.Second)
					ctx, opts := ctx, []redislock.LockOption{redislock.WithWaitTimeout(wait)}
					if c.byDeadline {
						limited, cancel := context.WithTimeout(ctx, wait)
						defer cancel()
						ctx, opts = limited, nil
					}
					requireOutage(t, call(ctx, b.Manager, opts...))
				})
			})
		}
	}
}

func TestCallThatFoundTheKeyTakenReportsALaterOutage(t *testing.T) {
	for kind, call := range waitsForKey {
		t.Run(kind, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				require.NoError(t, b.Client.Set(ctx, "key", "another program", knownLease).Err())
				time.AfterFunc(time.Second, func() { b.Frozen.Store(true) })
				requireOutage(t, call(ctx, b.Manager, redislock.WithWaitTimeout(10*time.Second)))
			})
		})
	}
}

// The call's own request hangs, so only the lookup shows that the key has a new holder.
func TestAnsweredLookupOutweighsAnEndedLease(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t).Manager
		harness.Acquire(t, other, "key", knownLease)
		b.Manager.Lock(ctx, "key", knownLease)
		time.Sleep(100 * time.Millisecond)
		require.NoError(t, b.Client.Set(ctx, "key", "another program", time.Hour).Err())
		over := make(chan struct{})
		defer close(over)
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if slices.ContainsFunc(cmds, harness.IsAcquire) {
				<-over
			}
			return next(ctx, cmds)
		}))
		time.Sleep(2 * knownLease)
		err := waitsForKey["lock"](ctx, b.Manager, redislock.WithWaitTimeout(time.Second))
		var held *redislock.HeldError
		require.ErrorAs(t, err, &held)
		require.Len(t, held.Info.Holders, 1)
		require.True(t, held.Info.Holders[0].Foreign)
	})
}

// A polling manager refuses a try for the sake of its own waiter, without a request. That waiter's polls show the outage.
func TestTryBehindAnOwnWaiterReportsAnOutage(t *testing.T) {
	for name, call := range map[string]func(*redislock.LockManager) error{
		"TryLock": func(m *redislock.LockManager) error {
			_, err := m.TryLock(ctx, "key", knownLease)
			return err
		},
		"the first attempt for several keys": func(m *redislock.LockManager) error {
			return waitsForKey["several keys"](ctx, m, redislock.WithWaitTimeout(6*time.Second))
		},
	} {
		t.Run(name, func(t *testing.T) {
			polling := &harness.Bubble{Own: []redislock.Option{redislock.WithPolling(50 * time.Millisecond)}}
			harness.InBubbleOf(t, polling, func(t *testing.T, b *harness.Bubble) {
				defer freezeBehindHolder(t, b, b.Another(t).Manager, knownLease)()
				time.Sleep(2 * knownLease)
				requireOutage(t, call(b.Manager))
			})
		})
	}
}

// Even if the manager's own caller still holds the key, no release could pass it on.
func TestSilentRedisOutweighsAnOwnCallersLease(t *testing.T) {
	for _, c := range []struct{ first, own time.Duration }{{time.Hour, knownLease}, {knownLease, time.Hour}} {
		t.Run(c.own.String(), func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				first := harness.Acquire(t, b.Another(t).Manager, "key", c.first)
				own := b.Manager.Lock(ctx, "key", c.own)
				b.Manager.Lock(ctx, "key", knownLease)
				time.Sleep(100 * time.Millisecond)
				require.NoError(t, first.Unlock())
				require.NoError(t, own.Wait().Err)
				defer freeze(b)()
				time.Sleep(2 * knownLease)
				requireOutage(t, waitsForKey["lock"](ctx, b.Manager, redislock.WithWaitTimeout(time.Second)))
			})
		})
	}
}

// Each lookup comes too late, and a known lease can end before the reply to its recheck arrives.
func TestBusyKeyOnAFarRedisKeepsItsHeldError(t *testing.T) {
	for _, roundTrip := range []time.Duration{300 * time.Millisecond, 2 * time.Second} {
		t.Run(roundTrip.String(), func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				harness.Acquire(t, b.Manager, "key", 600*time.Millisecond, redislock.WithAutoRenew(time.Hour))
				far := b.AnotherAt(t, roundTrip)
				defer func() {
					far.Delay.Store(0)
					time.Sleep(10 * time.Second) // for the requests in flight, which Close would not have the time for
				}()
				patient := far.Manager.Lock(ctx, "key", time.Minute)
				time.Sleep(20 * time.Second)
				for i := range 10 {
					time.Sleep(2*roundTrip + time.Duration(i)*200*time.Millisecond)
					err := waitsForKey["lock"](ctx, far.Manager, redislock.WithWaitTimeout(time.Millisecond))
					require.ErrorAs(t, err, new(*redislock.HeldError))
				}
				harness.RequireWaiting(t, patient)
			})
		})
	}
}
