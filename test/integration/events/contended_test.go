package events

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

// told waits for a while, and returns how long it took until the holder was told of a waiter, or -1 if it was not.
func told(l *redislock.Lock) time.Duration {
	began := time.Now()
	select {
	case <-l.Contended():
		return time.Since(began)
	case <-time.After(5 * time.Second):
		return -1
	}
}

func TestContendedFiresWhenAWaiterArrives(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, other := b.Manager, b.Another(t).Manager
		for _, next := range []*redislock.LockManager{m, other} {
			l := harness.Acquire(t, m, "key", time.Hour)
			require.Equal(t, time.Duration(-1), told(l))
			waiting := next.Lock(ctx, "key", time.Hour)
			waiting.Contended()
			behind := next.Lock(ctx, "key", time.Hour)
			require.LessOrEqual(t, told(l), 25*time.Millisecond)
			require.NotEqual(t, time.Duration(-1), told(l))

			// A caller that gets the lock with a waiter behind it is told as well; the last in line is not.
			require.NoError(t, l.Unlock())
			require.NoError(t, waiting.Wait().Err)
			synctest.Wait()
			require.Zero(t, told(waiting))
			require.NoError(t, waiting.Unlock())
			require.NoError(t, behind.Wait().Err)
			require.Equal(t, time.Duration(-1), told(behind))
			require.NoError(t, behind.Unlock())
		}
		var none *redislock.Lock
		require.Nil(t, none.Contended())
	})
}

// The message that somebody waits for one holder does not reach the next.
func TestContendedIgnoresTheNewHoldersOwnWait(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, other := b.Manager, b.Another(t)
		l := harness.Acquire(t, m, "key", time.Hour)
		l.Contended()
		time.Sleep(time.Second)
		next := m.Lock(ctx, "key", time.Hour)
		nextContended := next.Contended()
		time.Sleep(100 * time.Millisecond)
		require.NoError(t, l.Unlock())
		require.NoError(t, next.Wait().Err)
		message := "wanted " + strings.Split(l.Value(), ".")[1] + " key"
		require.Equal(t, int64(1), other.Client.Publish(ctx, "redislock:notice:"+inside.Of(m).ID(), message).Val())
		time.Sleep(time.Minute)
		require.False(t, harness.IsClosed(nextContended))
		require.NoError(t, next.Unlock())
	})
}

// A waiter that gets the lock before its own announcement arrives is not told about itself.
func TestContendedIgnoresAWaitersOwnNotice(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.AnotherAt(t, 50*time.Millisecond)
		for i := range 40 {
			key := fmt.Sprint("key", i)
			l := harness.Acquire(t, b.Manager, key, time.Hour)
			next := other.Manager.Lock(ctx, key, time.Hour)
			contended := next.Contended()
			time.Sleep(time.Duration(50+5*i) * time.Millisecond)
			require.NoError(t, l.Unlock())
			require.NoError(t, next.Wait().Err)
			time.Sleep(time.Second)
			require.False(t, harness.IsClosed(contended), "after %d", i)
			require.NoError(t, next.Unlock())
		}
	})
}

// A node of a quorum gets a waiter's announcement when the wait is over. It tells neither the waiter, which has taken
// another owner value by then, nor the holder after it.
func TestQuorumContendedIgnoresEarlierWaits(t *testing.T) {
	harness.SkipIfShort(t)
	for _, later := range []string{"the waiter", "the holder after it"} {
		t.Run(later, func(t *testing.T) {
			harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
				holder, p := q.Process(), q.Process()
				l := harness.Acquire(t, holder.LockManager, "key", time.Hour)
				contended := l.Contended()
				time.Sleep(time.Second)
				q.Servers[0].Del("key") // the waiter wins this node, and does not learn whether it has given it back
				p.Ways[0].Meets("retract.lua", harness.Fate{After: 30 * time.Millisecond, Lost: true})
				next := p.Lock(ctx, "key", time.Hour)
				time.Sleep(20*time.Millisecond - time.Microsecond)
				p.Ways[1].Delay.Store(int64(300 * time.Millisecond)) // for the announcement alone, which goes out after 20 ms
				time.Sleep(2 * time.Microsecond)
				p.Ways[1].Delay.Store(0)
				require.True(t, harness.IsClosed(contended))
				time.Sleep(75 * time.Millisecond)
				require.NoError(t, l.Unlock())
				require.NoError(t, next.Wait().Err)
				if later != "the waiter" {
					require.NoError(t, next.Unlock())
					next = harness.Acquire(t, holder.LockManager, "key", time.Hour)
				}
				require.Equal(t, time.Duration(-1), told(next))
				require.NoError(t, next.Unlock())
			})
		})
	}
}

// A waiter on a quorum tells each holder that it waits for, of its own manager or of another.
func TestQuorumContendedFiresForEachHolder(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		a, b, c := q.Process(), q.Process(), q.Process()
		l := harness.Acquire(t, a.LockManager, "key", time.Hour)
		require.Equal(t, time.Duration(-1), told(l))
		turns := make(chan *redislock.Lock)
		for _, p := range []*harness.QuorumProcess{a, b, c} {
			waiting := p.Lock(ctx, "key", time.Hour)
			waiting.Contended()
			go func() {
				waiting.Wait()
				turns <- waiting
			}()
			require.NotEqual(t, time.Duration(-1), told(l))
		}
		for range 3 {
			require.NotEqual(t, time.Duration(-1), told(l))
			require.NoError(t, l.Unlock())
			l = <-turns
		}
		require.NoError(t, l.Unlock())
	})
}

func TestContendedFiresForReadersWhenAWriterWaits(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, other := b.Manager, b.Another(t).Manager
		one, two := m.RLock(ctx, "key", time.Hour), m.RLock(ctx, "key", time.Hour)
		require.NoError(t, one.Wait().Err)
		require.NoError(t, two.Wait().Err)
		three := other.RLock(ctx, "key", time.Hour)
		require.NoError(t, three.Wait().Err)
		require.Equal(t, time.Duration(-1), told(one))
		writer := other.Lock(ctx, "key", time.Hour)
		time.Sleep(25 * time.Millisecond)
		for _, l := range []*redislock.Lock{one, two, three} {
			require.Zero(t, told(l))
			require.NoError(t, l.Unlock())
		}
		harness.Serve(t, writer)

		s := m.Semaphore("permits", 3)
		permits, err := s.Acquire(ctx, 2, time.Hour)
		require.NoError(t, err)
		fits, err := s.Acquire(ctx, 1, time.Hour)
		require.NoError(t, err)
		require.Equal(t, time.Duration(-1), told(permits))
		short, cancel := context.WithCancel(ctx)
		go func() { _, _ = s.Acquire(short, 2, time.Hour) }()
		require.LessOrEqual(t, told(permits), 25*time.Millisecond)
		cancel()
		synctest.Wait()
		require.NoError(t, permits.Unlock())
		require.NoError(t, fits.Unlock())
	})
}

func TestContendedFiresForAnyKeyOfAMultiKeyLock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := b.Manager.LockAll(ctx, []string{"a", "b"}, time.Hour)
		require.NoError(t, l.Wait().Err)
		require.Equal(t, time.Duration(-1), told(l))
		waiting := b.Manager.Lock(ctx, "b", time.Hour)
		require.LessOrEqual(t, told(l), 25*time.Millisecond)
		require.NoError(t, l.Unlock())
		harness.Serve(t, waiting)
	})
}

// What is lost on the way is made up for when the lease is renewed, at the latest.
func TestContendedRecoversFromALostNotice(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		l := harness.Acquire(t, b.Manager, "key", time.Minute, redislock.WithAutoRenew(redislock.UntilUnlock))
		contended := l.Contended()
		time.Sleep(time.Second)
		other.Manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		require.Equal(t, 1, harness.Waiters(t, b.Client, "key"))
		other.Frozen.Store(true) // before it could say that it waits
		time.Sleep(time.Second)
		require.False(t, harness.IsClosed(contended))
		time.Sleep(20 * time.Second)
		require.True(t, harness.IsClosed(contended))
		other.Frozen.Store(false)
		require.NoError(t, l.Unlock())
	})
}

// A line that moves sends nothing of this, and one that stands still hardly anything.
func TestMovingQueueSendsNoContendedNotices(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithoutLocalHandover()}}, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		var rings atomic.Int64
		onlooker := b.Client.PSubscribe(ctx, "redislock:notice:*")
		defer onlooker.Close()
		go func() {
			for range onlooker.Channel() {
				rings.Add(1)
			}
		}()
		synctest.Wait()
		var waiting []*redislock.Lock
		for range 4 {
			waiting = append(waiting, b.Manager.Lock(ctx, "key", time.Hour))
		}
		for i := range 200 {
			require.NoError(t, waiting[0].Wait().Err)
			time.Sleep(5 * time.Millisecond)
			require.NoError(t, waiting[0].Unlock())
			waiting = append(waiting[1:], []*harness.Bubble{b, other}[i%2].Manager.Lock(ctx, "key", time.Hour))
		}
		require.LessOrEqual(t, rings.Load(), int64(2))
		for _, l := range waiting {
			harness.Serve(t, l)
		}
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		rings.Store(0)
		waiting = nil
		for range 200 {
			waiting = append(waiting, other.Manager.Lock(ctx, "key", time.Hour))
			time.Sleep(10 * time.Millisecond)
		}
		require.LessOrEqual(t, rings.Load(), int64(3))
		require.Positive(t, rings.Load())
		require.NoError(t, l.Unlock())
		for _, l := range waiting {
			harness.Serve(t, l)
		}
	})
}

// A waiter leaves it to the one ahead of it to tell the holder. If that one has left before, it makes up for it.
func TestSecondWaiterNotifiesTheHolderIfTheFirstLeft(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Manager, "key", time.Minute)
		contended := holder.Contended()
		time.Sleep(time.Second)
		var waiting []*redislock.Lock
		for range 2 {
			other := b.Another(t).Manager
			waiting = append(waiting, other.Lock(ctx, "key", time.Minute))
			time.Sleep(time.Millisecond)
		}
		require.NoError(t, waiting[0].Unlock())
		harness.RequireTakesAtMost(t, 550*time.Millisecond, func() { <-contended })
		require.NoError(t, holder.Unlock())
		harness.Serve(t, waiting[1])
	})
}
