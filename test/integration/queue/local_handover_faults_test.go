package queue

import (
	"context"
	"flag"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

var localHandovers = flag.Int("local-handovers", 4, "how many runs of TestLocalHandoversThroughFaults")

// A holder does not ask Redis before it passes the lock on. If the key is gone, one more caller gets the lock and soon
// learns of the loss, and the waiters behind it carry on.
func TestLocalHandoverNoticesThatTheKeyIsGone(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		b.Server.FlushAll()
		require.NoError(t, waiting[0].Unlock())
		require.NoError(t, waiting[1].Wait().Err)
		start := time.Now()
		<-waiting[1].Done()
		require.Less(t, time.Since(start), 10*time.Millisecond)
		require.ErrorIs(t, waiting[1].Err(), redislock.ErrLost)
		require.ErrorIs(t, waiting[1].Unlock(), redislock.ErrLost)
		token := waiting[1].Token()
		for _, l := range waiting[2:] {
			require.NoError(t, l.Wait().Err)
			require.Greater(t, l.Token(), token)
			token = l.Token()
			require.Less(t, time.Since(start), time.Second)
			require.NoError(t, l.Unlock())
		}
	})
}

// Who has had the lock for long does not know whether the key is still theirs: Redis is asked first.
func TestLocalHandoverNeverGrantsAKeyHeldElsewhere(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		time.Sleep(30 * time.Millisecond)
		b.Server.Del("key")
		l := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		_ = waiting[0].Unlock()
		time.Sleep(time.Second)
		harness.RequireWaiting(t, waiting[1:]...)
		require.NoError(t, l.Unlock())
		for _, l := range waiting[1:] {
			harness.Serve(t, l)
		}
	})
}

// A lease that runs out is its holder's until it is over, and then the next one's.
func TestLocalHandoverContinuesAfterALeaseExpires(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		for i, l := range waiting {
			require.NoError(t, l.Wait().Err)
			if i != 2 {
				require.NoError(t, l.Unlock())
				continue
			}
			require.NoError(t, waiting[3].Wait().Err)
			require.False(t, time.Now().Before(l.ValidUntil()), "two holders")
			require.Less(t, time.Since(l.ValidUntil()), 2*time.Second)
			require.ErrorIs(t, l.Err(), redislock.ErrLost)
		}
	})
}

// The key's lease may have been extended once more than the holder's. The holder is told of the end of its lease a
// little early.
func TestLocalHandoverDoesNotReleaseBeforeTheLeaseExpires(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t, redislock.WithAutoRenew(redislock.UntilUnlock))
		behind := b.Another(t).Manager.Lock(ctx, "key", time.Minute)
		last := waiting[len(waiting)-1]
		for _, l := range waiting[:len(waiting)-1] {
			harness.Serve(t, l)
		}
		require.NoError(t, last.Wait().Err)
		time.Sleep(20 * time.Millisecond) // Redis is asked whether the key is theirs
		b.AddHook(harness.PipelineHook(failExtensions))
		<-last.Done()
		require.NoError(t, behind.Wait().Err)
		require.False(t, time.Now().Before(last.ValidUntil()), "two holders")
		require.NoError(t, behind.Unlock())
	})
}

// failExtensions replaces the replies to extensions with errors. Unlike a frozen server, it delays no release.
func failExtensions(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
	err := next(ctx, cmds)
	for _, cmd := range cmds {
		if harness.IsScript(cmd, "extend.lua") {
			cmd.SetErr(harness.ErrorReply("ERR no extension"))
		}
	}
	return err
}

// Redis has taken them out of the line, and the answer is lost.
func TestLocalHandoverLosesNoWaiterAfterALostReply(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for _, lost := range []bool{false, true} { // at first Redis does not know the script
			holder, waiting := b.Queue(t, 6)
			if lost {
				digest := protocol.DigestOf("local_handover.lua")
				b.Loses.Store(&digest)
			}
			start := time.Now()
			last := b.Another(t).Manager.Lock(ctx, "key", time.Minute)
			synctest.Wait()
			require.NoError(t, holder.Unlock())
			for _, l := range append(waiting, last) {
				require.NoError(t, l.Wait().Err)
				time.Sleep(10 * time.Millisecond)
				require.NoError(t, l.Unlock())
			}
			require.Nil(t, b.Loses.Load())
			require.Less(t, time.Since(start), 200*time.Millisecond)
		}
	})
}

// Whatever is lost or cut, one at a time has the lock, in the order of the tokens, and all goes on.
func TestLocalHandoversThroughFaults(t *testing.T) {
	harness.SkipIfShort(t)
	crowd := harness.Trouble{Processes: 2, Callers: append(make([]int, 12), 1, 1, 1, 1), Lasts: 20 * time.Second, Every: 1000, Deaf: 500, Fewest: 100}
	for seed := range uint64(harness.Rounds(*localHandovers)) {
		crowd.GoThrough(t, seed, func(m *redislock.LockManager, random *rand.Rand) *harness.Holding {
			within, cancel := context.WithTimeout(ctx, 10*time.Second)
			if random.IntN(10) == 0 {
				within, cancel = context.WithTimeout(ctx, time.Duration(random.IntN(300))*time.Millisecond)
			}
			l, err := m.Acquire(within, "key", time.Second)
			cancel()
			if err != nil {
				return nil
			}
			x := &harness.Holding{Mode: l.Mode(), Weight: 1, Token: l.Token(), From: time.Now()}
			time.Sleep(time.Duration(random.IntN(20)) * time.Millisecond)
			switch random.IntN(60) {
			case 0:
				_ = l.Extend(ctx, time.Duration(1+random.IntN(3))*time.Second)
			case 1:
				_ = l.Detach()
			}
			return x.Finish(l, random, 40)
		})
	}
}

// A request may arrive when nobody waits for the answer any more.
func TestLateRequestDoesNotChangeTheQueue(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder, waiting := b.Queue(t, 3)
		queue := protocol.KeysOf("key").Queue
		members, err := b.Server.ZMembers(queue)
		require.NoError(t, err)
		now := time.Duration(time.Now().UnixNano())
		for _, late := range []bool{true, false} {
			ask := protocol.LocalHandover{
				Keys: protocol.NewKeyArgs("key", "key", protocol.FenceKey, nil).All(), Value: inside.ValueOf(holder), TTL: 60000,
				Next: []any{members[0], members[1]}, Until: now + time.Second,
			}
			if late {
				ask.Until = now - time.Millisecond
			}
			v, err := b.Client.Do(ctx, append(protocol.Eval("local_handover.lua", false), ask.Args()...)...).Result()
			require.NoError(t, err)
			reply, err := protocol.DecodeLocalHandover(v, 2)
			require.NoError(t, err)
			require.Equal(t, late, reply.Late)
			left, err := b.Server.ZMembers(queue)
			require.NoError(t, err)
			require.Len(t, left, map[bool]int{true: 3, false: 1}[late])
		}
		for _, l := range waiting {
			_ = l.Unlock()
		}
		require.NoError(t, holder.Unlock())
	})
}

// The queue is lost, and the first waiter learns of it as it gets the key. The others take their places again, although
// a local handover is just then asking Redis about them.
func TestLostQueueIsRestoredDuringALocalHandoverRequest(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t).Manager
		expires := harness.Acquire(t, other, "key", time.Second)
		var waiting []*redislock.Lock
		for range 5 {
			waiting = append(waiting, b.Manager.Lock(ctx, "key", time.Minute))
			time.Sleep(time.Millisecond) // the server's clock tells them apart
		}
		time.Sleep(900 * time.Millisecond)
		b.Deafen() // a new subscription would be followed by a look, which mends the line too
		time.Sleep(50 * time.Millisecond)
		require.True(t, b.Server.Del(protocol.KeysOf("key").Queue))
		require.NoError(t, waiting[0].Wait().Err)
		time.Sleep(100 * time.Millisecond)
		require.Equal(t, 4, harness.Waiters(t, b.Client, "key"))
		b.Deaf.Store(false)
		time.Sleep(time.Second)
		late := other.Lock(ctx, "key", time.Minute)
		for _, l := range append(waiting, late) {
			harness.Serve(t, l)
		}
		require.ErrorIs(t, expires.Unlock(), redislock.ErrLost)
	})
}

// With an answer that is lost goes neither the key nor the turn of anybody, however short the TTL is.
func TestLostReplyDoesNotBlockTheKeyForATTL(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		const ttl = 200 * time.Millisecond
		holder := harness.Acquire(t, b.Manager, "key", ttl)
		var waiting []*redislock.Lock
		for range 4 {
			waiting = append(waiting, b.Manager.Lock(ctx, "key", ttl))
			time.Sleep(time.Millisecond)
		}
		digest := protocol.DigestOf("local_handover.lua")
		b.Swallows.Store(&digest)
		require.NoError(t, holder.Unlock())
		require.NoError(t, waiting[0].Wait().Err)
		start := time.Now()
		require.NoError(t, waiting[0].Unlock())
		require.NoError(t, waiting[1].Wait().Err)
		require.Nil(t, b.Swallows.Load())
		require.Less(t, time.Since(start), ttl/2)
	})
}

// Redis hears what it is asked and prolongs the lease each time, but no answer comes until that has ended here. Nobody has
// the key then, and nobody waits for its new end.
func TestWaitersDoNotWaitForAnOrphanedLease(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		time.Sleep(20 * time.Millisecond) // so that Redis is asked before the lock is passed on
		digest := protocol.DigestOf("local_handover.lua")
		b.Loses.Store(&digest)
		require.NoError(t, waiting[0].Unlock())
		for start := time.Now(); time.Since(start) < time.Minute; time.Sleep(time.Millisecond) {
			b.Loses.Store(&digest)
		}
		b.Loses.Store(nil)
		for _, l := range waiting[1:] {
			harness.Serve(t, l)
		}
	})
}

// A grant message for a local waiter is older than the waiter's place in the local handover. If that grant were given back and
// the release were delayed, it would remove the key after the waiter has got it.
func TestStaleGrantDoesNotReleaseALocalHandoversKey(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder, waiting := b.Queue(t, 6)
		grant, before := grantsTo(t, b, "key", 1), time.Now()
		require.NoError(t, holder.Unlock())
		require.NoError(t, waiting[0].Wait().Err)
		synctest.Wait()
		digest := protocol.DigestOf("release.lua")
		b.Swallows.Store(&digest)
		grant(before)
		b.Swallows.Store(nil)
		time.Sleep(70 * time.Millisecond) // the others stand in the line again
		require.NoError(t, waiting[0].Unlock())
		require.NoError(t, waiting[1].Wait().Err)
		time.Sleep(time.Second)
		value, err := b.Server.Get("key")
		require.NoError(t, err)
		require.Equal(t, inside.ValueOf(waiting[1]), value)
		for _, l := range waiting[1:] {
			harness.Serve(t, l)
		}
	})
}

// The next one gets the key at once, and with a grace as soon as the holder has unlocked.
func TestLocalWaitersProceedImmediatelyAfterABreak(t *testing.T) {
	for _, grace := range []time.Duration{0, 10 * time.Second} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			require.NoError(t, harness.Acquire(t, b.Manager, "other", time.Minute).Unlock())
			other := harness.Acquire(t, b.Manager, "other", time.Minute)
			time.Sleep(time.Second) // who holds a lock for a moment listens for that
			waiting := b.LocalHandover(t)
			require.NoError(t, waiting[0].Unlock())
			require.NoError(t, waiting[1].Wait().Err)
			require.NoError(t, b.Another(t).Manager.Break(ctx, "key", harness.ManagerID(waiting[1]), redislock.WithBreakGrace(grace)))
			synctest.Wait()
			require.ErrorIs(t, waiting[1].Err(), redislock.ErrBroken)
			start := time.Now()
			if grace > 0 {
				time.Sleep(time.Second)
				harness.RequireWaiting(t, waiting[2:]...)
				start = time.Now()
				require.ErrorIs(t, waiting[1].Unlock(), redislock.ErrBroken)
			}
			for _, l := range waiting[2:] {
				harness.Serve(t, l)
			}
			require.Less(t, time.Since(start), 10*time.Millisecond)
			require.NoError(t, other.Unlock())
		})
	}
}

// Whoever takes the lock away has it taken from the one who has it, and the others go on.
func TestBreakDuringALocalHandover(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		require.NoError(t, waiting[0].Unlock())
		require.NoError(t, waiting[1].Wait().Err)
		time.Sleep(time.Second) // who holds a lock for a moment listens for that
		require.NoError(t, b.Another(t).Manager.Break(ctx, "key", harness.ManagerID(waiting[1])))
		synctest.Wait()
		require.ErrorIs(t, waiting[1].Err(), redislock.ErrBroken)
		start := time.Now()
		for _, l := range waiting[2:] {
			harness.Serve(t, l)
		}
		require.Less(t, time.Since(start), 2*time.Second)
	})
}

// The way there may grow longer while all who want the lock are in a local handover.
func TestLocalHandoverWithRisingLatency(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		b.Delay.Store(int64(20 * time.Millisecond))
		defer b.Delay.Store(0)
		start := time.Now()
		for _, l := range waiting {
			select {
			case <-l.Settled():
			case <-time.After(10 * time.Second):
				t.Fatal("nobody gets the lock")
			}
			require.NoError(t, l.Wait().Err)
			time.Sleep(10 * time.Millisecond)
			require.NoError(t, l.Unlock())
		}
		t.Log(time.Since(start))
	})
}

// Redis is unreachable until the lease is over, so the waiters of a local handover rejoin the line, each by itself. A waiter
// behind them has lost its place meanwhile, because it could not be notified. The first waiter still has its place,
// which reveals nothing about that loss.
func TestWaiterBehindALocalHandoverIsServed(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		last := b.Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(time.Millisecond)
		other := b.Another(t).Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(time.Millisecond)
		b.Manager.Lock(ctx, "key", time.Hour) // the last is asked about anyway
		time.Sleep(time.Millisecond)
		b.Deafen()
		b.Frozen.Store(true)
		require.NoError(t, other.Wait().Err)
		b.Frozen.Store(false)
		b.Deaf.Store(false)
		time.Sleep(5 * time.Second)
		require.Equal(t, len(waiting)+1, harness.Waiters(t, b.Others[0].Client, "key"))
		require.NoError(t, other.Unlock())
		for _, l := range append(waiting[1:], last) {
			harness.Serve(t, l)
		}
	})
}
