package queue

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// These tests are about the rule of docs/protocol.md that says who is challenged.

// The times to answer a challenge.
const fullTime, shortTime = 1500 * time.Millisecond, 750 * time.Millisecond

// A zone is a group of managers that vanish together. Their waiters join in rounds, with one of each manager in a round.
// The first manager also holds the key.
type zone struct {
	managers, rounds int
	ttl              time.Duration
	abreast          int  // how many of the waiters fit side by side
	shares           bool // the live caller behind them fits into a turn that has room
}

// cost returns for how long the rule lets the zone delay the live caller after the holder's lease.
func (z zone) cost() time.Duration {
	leases := func(n int) time.Duration { return time.Duration(n) * z.ttl }
	turns := func(managers int) int { return (managers*z.rounds + z.abreast - 1) / z.abreast }

	managers, spent, first := z.managers, time.Duration(0), fullTime
	if leases(min(z.rounds, turns(managers))) > fullTime { // the holder's manager is challenged
		managers, spent, first = managers-1, fullTime, shortTime
	}
	if challenges := first + time.Duration(managers-1)*shortTime; leases(turns(managers)) > challenges {
		return spent + challenges
	}
	if z.shares {
		return spent + leases(managers*z.rounds/z.abreast)
	}
	return spent + leases(turns(managers))
}

// delay lets the zone vanish, and returns how long the live caller waits after the holder's lease.
func (z zone) delay(t *testing.T, b *harness.Bubble, silent, live taker) time.Duration {
	gate, unheard := asWriter(time.Hour).hold(t, b), make(chan *redislock.Lock, 1+z.managers*z.rounds)
	machines := make([]*harness.Bubble, z.managers)
	for i := range machines {
		machines[i] = b.Another(t)
	}
	asWriter(z.ttl).wait(machines[0], unheard)
	var returns sync.WaitGroup
	defer returns.Wait()
	for round := range z.rounds {
		for _, machine := range machines {
			silent.wait(machine, unheard)
			if round == z.rounds-1 {
				defer returns.Go(vanish(t, b, machine))
			}
		}
	}
	require.NoError(t, gate.Unlock())
	began := time.Now()
	require.NoError(t, live.hold(t, b).Unlock())
	return time.Since(began) - z.ttl
}

func TestChallengesCostNoMoreThanTheySave(t *testing.T) {
	harness.SkipIfShort(t)
	for row, ttl := range []time.Duration{200 * time.Millisecond, time.Second, 3 * time.Second, lease} {
		// A manager that has joined behind another's waiter first checks after half a second. Each further check comes a
		// millisecond after a lease or a challenge.
		checks := max(0, 500*time.Millisecond-ttl) + 50*time.Millisecond
		reader := func(ctx context.Context, m *redislock.LockManager) (*redislock.Lock, error) {
			l := m.RLock(ctx, "key", ttl)
			return l, l.Wait().Err
		}
		for _, kind := range []struct {
			name         string
			silent, live taker
			abreast      int
			shares       bool
		}{
			{"writers", asWriter(ttl), asWriter(ttl), 1, false},
			{"readers", reader, reader, 1000, true},
			{"readers before a writer", reader, asWriter(ttl), 1000, false},
			{"3 permits", asPermit(3, ttl), asPermit(3, ttl), 3, true},
			{"40 permits", asPermit(40, ttl), asPermit(40, ttl), 40, true},
		} {
			for column, shape := range [][2]int{{1, 6}, {3, 4}, {6, 1}, {2, 1}} {
				z := zone{managers: shape[0], rounds: shape[1], ttl: ttl, abreast: kind.abreast, shares: kind.shares}
				t.Run(fmt.Sprintf("%s/%v/%dx%d", kind.name, ttl, z.managers, z.rounds), func(t *testing.T) {
					if row != column {
						harness.SkipIfShort(t)
					}
					harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
						require.LessOrEqual(t, z.delay(t, b, kind.silent, kind.live), z.cost()+checks)
					})
				})
			}
		}
	}
}

// By the limit that they name, these waiters would fit side by side.
func TestChallengeGoesByTheLimitThatWasSet(t *testing.T) {
	harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Manager.Semaphore("key", 40).SetLimit(ctx, 1))
		z, permit := zone{managers: 1, rounds: 6, ttl: time.Second}, asPermit(40, time.Second)
		require.LessOrEqual(t, z.delay(t, b, permit, permit), 2*time.Second)
	})
}

// The leases add up to less than a challenge, but each would run out unnoticed until the next check.
func TestVanishedProcessWithShortLeasesBetweenLiveWaiters(t *testing.T) {
	harness.SkipIfShort(t)
	const ttl, pairs = 50 * time.Millisecond, 10
	harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
		machine, permit, served := b.Another(t), asPermit(1, ttl), make(chan *redislock.Lock, pairs)
		gate := asWriter(time.Hour).hold(t, b)
		for range pairs {
			asPermit(1, lease).wait(b, served)
			permit.wait(machine, make(chan *redislock.Lock, 1))
		}
		defer vanish(t, b, machine)()
		require.NoError(t, gate.Unlock())
		harness.RequireTakesAtMost(t, ttl+2*time.Second, func() {
			for range pairs {
				l := <-served
				time.Sleep(time.Millisecond) // the manager has scheduled its next check by this lease
				require.NoError(t, l.Unlock())
			}
		})
	})
}

// A waiter gives up between the end of a permit's lease and the check of the live waiter.
func TestVanishedProcessCostsABusySemaphoreOneLease(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, network *harness.Delayer) {
		machine, other, permit := b.Another(t), b.Another(t), asPermit(2, lease)
		asPermit(2, time.Hour).hold(t, other)
		permit.hold(t, machine)
		for range 3 {
			permit.wait(machine, make(chan *redislock.Lock, 1))
		}
		defer vanish(t, b, machine)()
		served := make(chan *redislock.Lock, 1)
		permit.wait(b, served)

		harness.RequireTakesAtMost(t, lease+2*time.Second, func() {
			time.Sleep(lease - 50*time.Millisecond)
			check := network.HoldRequest("join")
			_, err := other.Manager.Semaphore("key", 2).Acquire(ctx, 2, lease, redislock.WithWaitTimeout(100*time.Millisecond))
			require.Error(t, err)
			time.Sleep(time.Millisecond)
			check()
			require.NoError(t, (<-served).Unlock())
		})
	})
}

// A chosen value does not tell whose lease has run out, and no single lease outlasts a challenge.
func TestVanishedProcessWithChosenValuesBetweenLiveWaiters(t *testing.T) {
	const ttl, pairs = time.Second, 6
	harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
		machine, served := b.Another(t), make(chan *redislock.Lock, pairs)
		harness.Acquire(t, machine.Manager, "key", ttl, redislock.WithValue("holder"))
		for i := range pairs {
			taker(func(ctx context.Context, m *redislock.LockManager) (*redislock.Lock, error) {
				return m.Acquire(ctx, "key", ttl, redislock.WithValue(fmt.Sprint("waiter", i)))
			}).wait(machine, make(chan *redislock.Lock, 1))
			asWriter(ttl).wait(b, served)
		}
		defer vanish(t, b, machine)()
		harness.RequireTakesAtMost(t, ttl+2*time.Second, func() {
			for range pairs {
				require.NoError(t, (<-served).Unlock())
			}
		})
	})
}

// The leases add up to no more than a challenge, but their checks come on top.
func TestVanishedProcessWithManyShortLeasesFarFromRedis(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
		const ttl = 50 * time.Millisecond
		b.Delay.Store(int64(20 * time.Millisecond))
		z := zone{managers: 1, rounds: 30, ttl: ttl}
		require.LessOrEqual(t, z.delay(t, b, asWriter(ttl), asWriter(lease)), 2200*time.Millisecond, "2 s, and some round trips")
	})
}
