package queue

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// These tests are about G4 for processes that have vanished or are frozen, and about the challenges that find them.

const lease = 10 * time.Second

// A taker waits for "key" in one of the ways in which it can be held.
type taker func(context.Context, *redislock.LockManager) (*redislock.Lock, error)

func asWriter(ttl time.Duration, opts ...redislock.LockOption) taker {
	return func(ctx context.Context, m *redislock.LockManager) (*redislock.Lock, error) {
		return m.Acquire(ctx, "key", ttl, opts...)
	}
}

func asReader(ctx context.Context, m *redislock.LockManager) (*redislock.Lock, error) {
	l := m.RLock(ctx, "key", lease)
	return l, l.Wait().Err
}

func asPermit(limit int64, ttl time.Duration) taker {
	return func(ctx context.Context, m *redislock.LockManager) (*redislock.Lock, error) {
		return m.Semaphore("key", limit).Acquire(ctx, 1, ttl)
	}
}

// hold takes the key, which must be free.
func (take taker) hold(t *testing.T, b *harness.Bubble) *redislock.Lock {
	l, err := take(ctx, b.Manager)
	require.NoError(t, err)
	return l
}

// wait joins the queue, and sends the lock to served when its turn has come.
func (take taker) wait(b *harness.Bubble, served chan<- *redislock.Lock) {
	go func() {
		if l, err := take(ctx, b.Manager); err == nil {
			served <- l
		}
	}()
	time.Sleep(time.Millisecond)
}

// queueOf returns the members of the queue of "key".
func queueOf(t *testing.T, b *harness.Bubble) []string {
	members, err := b.Client.ZRange(ctx, protocol.QueueOf("key"), 0, -1).Result()
	require.NoError(t, err)
	return members
}

// vanish imitates the loss of a machine whose manager has the last waiter in the queue: nothing that it sends arrives,
// and Redis goes on counting a subscriber for it.
func vanish(t *testing.T, b, machine *harness.Bubble) (comeBack func()) {
	members := queueOf(t, b)
	id, _, _ := strings.Cut(members[len(members)-1], ":")
	subscription := b.Client.Subscribe(ctx, protocol.GrantChannel+id)
	go func() {
		for err := error(nil); err == nil; _, err = subscription.Receive(ctx) {
		}
	}()
	synctest.Wait()
	machine.Frozen.Store(true)
	return func() {
		require.NoError(t, subscription.Close())
		machine.Frozen.Store(false)
		machine.Cut()
		time.Sleep(time.Minute)
	}
}

func TestVanishedProcessCostsOneLease(t *testing.T) {
	harness.SkipIfShort(t)
	writer := asWriter(lease)
	for name, kind := range map[string]struct {
		take   taker
		places int   // how many hold the key at a time
		other  taker // every second waiter of the vanished process, if it has two kinds
	}{
		"writers":      {writer, 1, nil},
		"readers":      {writer, 1, asReader},
		"one permit":   {asPermit(1, lease), 1, nil},
		"more permits": {asPermit(3, lease), 3, nil},
	} {
		for _, dead := range []int{1, 10, 100} {
			for _, between := range []bool{false, true} {
				t.Run(fmt.Sprint(name, "/", dead, "/live waiters between: ", between), func(t *testing.T) {
					if dead == 100 {
						harness.SkipIfShort(t)
					}
					harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
						machine, live := b.Another(t), 1
						var holders []*redislock.Lock
						for range kind.places {
							holders = append(holders, kind.take.hold(t, b))
						}
						served, unheard := make(chan *redislock.Lock, dead+1), make(chan *redislock.Lock, dead)
						for i := range dead {
							if between && i > 0 {
								kind.take.wait(b, served)
								live++
							}
							if kind.other != nil && i%2 == 0 {
								kind.other.wait(machine, unheard)
							} else {
								kind.take.wait(machine, unheard)
							}
						}
						defer vanish(t, b, machine)()
						kind.take.wait(b, served)

						began := time.Now()
						for _, l := range holders {
							require.NoError(t, l.Unlock())
						}
						for range live {
							require.NoError(t, (<-served).Unlock())
						}
						require.LessOrEqual(t, time.Since(began), lease+2*time.Second)
					})
				})
			}
		}
	}
}

// The key never becomes free here, as a live holder keeps one of the permits.
func TestVanishedProcessCostsOneLeaseOfAPermit(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		machine, permit := b.Another(t), asPermit(2, lease)
		asPermit(2, time.Hour).hold(t, b)
		holder := permit.hold(t, b)
		for range 5 {
			permit.wait(machine, make(chan *redislock.Lock, 1))
		}
		defer vanish(t, b, machine)()
		served := make(chan *redislock.Lock, 1)
		permit.wait(b, served)

		require.NoError(t, holder.Unlock())
		harness.RequireTakesAtMost(t, lease+2*time.Second, func() {
			time.Sleep(lease + time.Second)
			info, err := b.Manager.Inspect(ctx, "key")
			require.NoError(t, err)
			require.Len(t, info.Holders, 1, "the challenge holds no permits")
			require.NoError(t, (<-served).Unlock())
		})
	})
}

// Nobody waits when the lease of the permit ends, but its record is still there.
func TestLaterCallerFindsAVanishedHolderOfPermits(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		machine, permit := b.Another(t), asPermit(1, lease)
		permit.hold(t, machine)
		permit.wait(machine, make(chan *redislock.Lock, 1))
		defer vanish(t, b, machine)()
		time.Sleep(lease + 5*time.Second)
		harness.RequireTakesAtMost(t, 2*time.Second, func() { permit.hold(t, b) })
	})
}

func TestStandbysOfAVanishedMachineCostNoLease(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		harness.Acquire(t, b.Another(t).Manager, "key", lease) // the leader, which renews no more
		for range 2 {
			standby := b.Another(t)
			asWriter(lease).wait(standby, make(chan *redislock.Lock, 1))
			defer vanish(t, b, standby)()
		}
		harness.RequireTakesAtMost(t, lease+2300*time.Millisecond, func() {
			terms, result := harness.Lead(ctx, b.Manager, lease)
			(<-terms).Result <- nil
			require.NoError(t, <-result)
		})
	})
}

func TestThawedProcessRejoinsWithItsPlaces(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		machine, served := b.Another(t), make(chan *redislock.Lock, 10)
		harness.Acquire(t, machine.Manager, "key", lease)
		for range 3 {
			asWriter(time.Hour).wait(b, served)
			asWriter(time.Hour).wait(machine, served)
		}
		before := queueOf(t, b)
		comeBack := vanish(t, b, machine)
		harness.RequireTakesAtMost(t, lease+time.Second, func() { <-served }) // G5
		require.Equal(t, []string{before[2], before[4]}, queueOf(t, b), "the silent manager's waiters are skipped")

		comeBack()
		require.Equal(t, before[1:], queueOf(t, b))
	})
}

// A challenge keeps the key from newcomers and other programs, and Inspect says what it is.
func TestChallengeKeepsTheKeyTaken(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		machine, served := b.Another(t), make(chan *redislock.Lock, 2)
		harness.Acquire(t, b.Another(t).Manager, "key", lease)
		asWriter(lease).wait(machine, served)
		defer vanish(t, b, machine)()
		asWriter(lease).wait(b, served)
		time.Sleep(lease + time.Second)

		require.False(t, b.Client.SetNX(ctx, "key", "other", lease).Val())
		_, err := b.Another(t).Manager.TryLock(ctx, "key", lease)
		var held *redislock.HeldError
		require.ErrorAs(t, err, &held)
		require.False(t, held.Info.Holders[0].Foreign)
		require.Equal(t, map[string]string{"redislock": "asked whether it is alive"}, held.Info.Holders[0].Note)
		_, err = b.Manager.Acquire(ctx, "other", lease, redislock.WithValue(b.Client.Get(ctx, "key").Val()))
		require.ErrorIs(t, err, redislock.ErrInvalidArgument, "a lock with that value could be taken for a challenge")
	})
}

// Callers that never wait long enough to see a challenge end must still get past the dead, one after the other.
func TestCallersThatComeAndGoGetPastAVanishedProcess(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		machine := b.Another(t)
		harness.Acquire(t, b.Another(t).Manager, "key", 3*time.Second)
		asWriter(3*time.Second).wait(machine, make(chan *redislock.Lock, 1))
		defer vanish(t, b, machine)()
		for calls := 1; ; calls++ {
			require.Less(t, calls, 5)
			time.Sleep(2500 * time.Millisecond)
			if b.Manager.RLock(ctx, "key", lease, redislock.WithWaitTimeout(time.Second)).Wait().OK() {
				return
			}
		}
	})
}

// Every lease runs out, and every manager is alive: each gets a whole lease, in order and without a pause.
func TestLeasesThatExpireOnPurposeKeepOrderAndPace(t *testing.T) {
	harness.SkipIfShort(t)
	t.Run("shorter than a challenge", func(t *testing.T) { testOrderAndPace(t, 200*time.Millisecond) })
	t.Run("longer than a challenge", func(t *testing.T) { testOrderAndPace(t, 2*time.Second) })
}

func testOrderAndPace(t *testing.T, ttl time.Duration) {
	const turns = 12
	for name, take := range map[string]taker{"lock": asWriter(ttl), "permit": asPermit(2, ttl)} {
		for _, losesMessages := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/messages are lost: ", losesMessages), func(t *testing.T) {
				harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
					if name == "permit" {
						asPermit(2, time.Hour).hold(t, b)
					}
					processes := []*harness.Bubble{b, b.Another(t), b.Another(t)}
					if losesMessages {
						b.LoseMessages(t, func(_, text string) bool { return strings.Contains(text, ownvalue.ChallengePrefix) })
					}
					take.hold(t, b)
					var served [turns]chan *redislock.Lock
					for i := range served {
						served[i] = make(chan *redislock.Lock, 1)
						take.wait(processes[i*i/2%3], served[i])
					}
					// A manager that has joined behind another's waiter first checks after half a second.
					time.Sleep(500 * time.Millisecond)
					last := <-served[2]
					for _, next := range served[3:] {
						l := <-next
						require.InDelta(t, ttl, l.ValidUntil().Sub(last.ValidUntil()), float64(20*time.Millisecond))
						require.Greater(t, l.Token(), last.Token())
						last = l
					}
				})
			})
		}
	}
}

// A manager answers by giving back the grant, as those of earlier versions do, although its own checks do not arrive.
func TestChallengeIsAnsweredByARelease(t *testing.T) {
	harness.SkipIfShort(t)
	for name, take := range map[string]taker{"lock": asWriter(lease), "permit": asPermit(2, lease)} {
		t.Run(name, func(t *testing.T) {
			harness.InBubbleWithDelays(t, new(harness.Bubble), func(t *testing.T, b *harness.Bubble, network *harness.Delayer) {
				other, served := b.Another(t), make(chan *redislock.Lock, 1)
				if name == "permit" {
					asPermit(2, time.Hour).hold(t, other)
				}
				take.hold(t, other)
				take.wait(b, served)
				take.wait(other, make(chan *redislock.Lock, 1))
				time.Sleep(lease - 100*time.Millisecond)
				defer network.HoldRequest("join")()
				time.Sleep(200 * time.Millisecond)
				require.Len(t, served, 1)
				require.Greater(t, time.Until((<-served).ValidUntil()), lease*9/10)
			})
		})
	}
}
