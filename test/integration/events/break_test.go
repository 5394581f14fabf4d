package events

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// What happens to a key before its events are listened to is found as that begins.
func TestDeletionJustBeforeSubscribingIsDetected(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		time.Sleep(500 * time.Millisecond)
		b.Server.Del("key") // no event tells of it
		time.Sleep(2 * time.Second)
		require.True(t, harness.IsClosed(l.Done()))
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
	})
}

// Without the key, the holder's manager would have to search all its locks.
func TestNoticeOfABreakNamesTheKey(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		require.NoError(t, b.Another(t).Manager.Break(ctx, "key", harness.ManagerID(l)))
		notice, err := b.Server.Get("redislock:broken:{key}")
		require.NoError(t, err)
		require.Contains(t, notice, `"key":"a2V5"`)
	})
}

func TestKeyIsFreeWhenBreakReturns(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		other := b.AnotherAt(t, time.Millisecond)
		require.NoError(t, other.Manager.Break(ctx, "key", harness.ManagerID(l)))
		require.False(t, b.Server.Exists("key"))
	})
}

// The holder is told within a round trip, although nothing renews its lock, and the next in line has the key at once.
func TestBreakNotifiesTheHolderAndServesTheNextWaiter(t *testing.T) {
	var log bytes.Buffer
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))}}, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		own, cancel := l.Context(ctx)
		defer cancel()
		next := other.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Minute)
		start := time.Now()
		require.NoError(t, other.Manager.Break(ctx, "key", harness.ManagerID(l), redislock.WithReason("deploy")))
		synctest.Wait()
		require.True(t, harness.IsClosed(l.Done()))
		harness.RequireError(t, l.Err(), "lock", "key", `lock lost: lock broken: by "me": deploy`)
		require.Same(t, l.Err(), context.Cause(own))
		require.NoError(t, next.Wait().Err)
		require.Greater(t, next.Token(), l.Token())
		require.Equal(t, start, time.Now())
		require.Equal(t, uint64(1), b.Manager.Stats().TakenAway)
		require.Equal(t, uint64(1), b.Manager.Stats().Broken)
		require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
		require.ErrorIs(t, other.Manager.Break(ctx, "key", harness.ManagerID(l)), redislock.ErrNotHeld)
		synctest.Wait()
		require.NoError(t, next.Extend(ctx, time.Hour))
		require.NoError(t, next.Unlock())
		require.False(t, b.Server.Exists("key"))
		require.Contains(t, log.String(), "deploy")
		for _, l := range []*redislock.Lock{l, next} {
			require.NotContains(t, log.String(), l.Value())
		}
	})
}

// Whoever is named has to hold the key, by that very acquisition.
func TestBreakDoesNotAffectOtherHolders(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		before := harness.Acquire(t, m, "key", time.Hour)
		require.NoError(t, before.Unlock())
		harness.RequireError(t, m.Break(ctx, "key", harness.ManagerID(before)), "break", "key",
			"lock not held: that holder no longer holds the key")
		l := harness.Acquire(t, m, "key", time.Hour)
		waiter := m.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		for _, id := range []string{harness.ManagerID(before), harness.ManagerID(waiter), "0123456789ab"} {
			require.ErrorIs(t, m.Break(ctx, "key", id), redislock.ErrNotHeld)
		}
		var none context.Context
		for text, err := range map[string]error{
			"id is empty":     m.Break(ctx, "key", ""),
			"another program": m.Break(ctx, "key", "chosen"),
			"key is empty":    m.Break(ctx, "", harness.ManagerID(l)),
			"context is nil":  m.Break(none, "key", harness.ManagerID(l)),
			"option is nil":   m.Break(ctx, "key", harness.ManagerID(l), nil),
			"-1s":             m.Break(ctx, "key", harness.ManagerID(l), redislock.WithBreakGrace(-time.Second)),
			"reason":          m.Break(ctx, "key", harness.ManagerID(l), redislock.WithReason("two\nlines")),
		} {
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
			require.ErrorContains(t, err, text)
		}
		require.NoError(t, l.Extend(ctx, time.Hour))

		// The key passes to another holder while the request to break the lock is in flight.
		operator := b.Another(t)
		require.ErrorIs(t, operator.Manager.Break(ctx, "key", "0123456789ab"), redislock.ErrNotHeld)
		operator.Delay.Store(int64(50 * time.Millisecond))
		time.AfterFunc(75*time.Millisecond, func() { assert.NoError(t, l.Unlock()) })
		require.ErrorIs(t, operator.Manager.Break(ctx, "key", harness.ManagerID(l)), redislock.ErrNotHeld)
		operator.Delay.Store(0)
		require.NoError(t, waiter.Extend(ctx, time.Hour))
		harness.Serve(t, waiter)
		require.NoError(t, m.Close())
		require.ErrorIs(t, m.Break(ctx, "key", harness.ManagerID(l)), redislock.ErrClosed)
	})
}

// Renewals and extensions that were sent before do not give the key back to its old holder.
func TestGracePeriodLastsAsConfigured(t *testing.T) {
	harness.SkipIfShort(t)
	for name, end := range map[string]struct {
		f     func(t *testing.T, l *redislock.Lock, breaker *harness.Bubble)
		after time.Duration
	}{
		"the holder unlocks":     {func(_ *testing.T, l *redislock.Lock, _ *harness.Bubble) { time.Sleep(3 * time.Second); _ = l.Unlock() }, 3 * time.Second},
		"the holder goes on":     {func(*testing.T, *redislock.Lock, *harness.Bubble) {}, 10 * time.Second},
		"who has broken it dies": {func(_ *testing.T, _ *redislock.Lock, b *harness.Bubble) { b.Frozen.Store(true) }, 11 * time.Second},
		"who has broken it ends": {func(t *testing.T, _ *redislock.Lock, b *harness.Bubble) { require.NoError(t, b.Manager.Close()) }, 11 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
				waits, breaker := b.Another(t), b.Another(t)
				l := harness.Acquire(t, b.Manager, "key", time.Hour, redislock.WithAutoRenew(redislock.UntilUnlock), redislock.WithMinHold(time.Hour))
				served := harness.ServedAt(t, waits.Manager.Lock(ctx, "key", time.Hour))
				time.Sleep(time.Minute)
				start := time.Now()
				require.NoError(t, breaker.Manager.Break(ctx, "key", harness.ManagerID(l), redislock.WithBreakGrace(10*time.Second)))
				synctest.Wait()
				harness.RequireBroken(t, l)
				info, err := waits.Manager.Inspect(ctx, "key")
				require.NoError(t, err)
				require.False(t, info.Free)
				require.Empty(t, info.Holders)
				end.f(t, l, breaker)
				at := <-served
				require.False(t, at.Before(start.Add(end.after)), "served before")
				require.WithinDuration(t, start.Add(end.after), at, 50*time.Millisecond)
				breaker.Frozen.Store(false)
				time.Sleep(time.Minute) // until it has noticed, and sent again what it had to
			})
		})
	}
}

// The holder may learn of the break from the reply to a request of its own, before the notice or instead of it.
func TestUnlockEndsTheGracePeriodWithoutANotice(t *testing.T) {
	harness.SkipIfShort(t)
	hold := func(t *testing.T, b *harness.Bubble) *redislock.Lock {
		return harness.Acquire(t, b.Manager, "key", time.Minute)
	}
	for name, holder := range map[string]func(*testing.T, *harness.Bubble) *redislock.Lock{
		"a writer": hold,
		"a reader": func(t *testing.T, b *harness.Bubble) *redislock.Lock {
			return harness.AcquireRead(t, b.Manager, "key", time.Minute)
		},
		"a re-entry": func(t *testing.T, b *harness.Bubble) *redislock.Lock {
			outer := hold(t, b)
			inner := b.EnterAgain(t, outer)
			require.NoError(t, outer.Unlock())
			return inner
		},
		"a local handover": func(t *testing.T, b *harness.Bubble) *redislock.Lock {
			callers := b.LocalHandover(t)
			require.NoError(t, callers[0].Unlock())
			require.NoError(t, callers[1].Wait().Err)
			for _, l := range callers[2:] {
				require.NoError(t, l.Unlock())
			}
			return callers[1]
		},
	} {
		for _, extends := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", extends: ", extends), func(t *testing.T) {
				harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
					b.LoseNotices(t)
					other, l := b.Another(t), holder(t, b)
					other.BreakGently(t)
					next := other.Manager.Lock(ctx, "key", time.Minute)
					if extends {
						require.ErrorIs(t, l.Extend(ctx, time.Minute), redislock.ErrLost)
					}
					synctest.Wait()
					harness.RequireWaiting(t, next)
					require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
					synctest.Wait()
					require.True(t, harness.IsClosed(next.Settled()), "the key stays taken for nobody")
					harness.Serve(t, next)
				})
			})
		}
	}
}

// After a leader's lock is broken, nobody else leads until the leader's function has returned.
func TestBrokenLeaderGetsAGracePeriod(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		next := b.Another(t)
		short, cancel := context.WithCancel(ctx)
		defer cancel()
		first, returned, second := make(chan *redislock.Lock, 1), make(chan time.Time, 1), make(chan time.Time, 1)
		ended := make(chan error, 2)
		go func() {
			ended <- b.Manager.Lead(short, "key", time.Minute, func(term context.Context) error {
				first <- redislock.FromContext(term)
				<-term.Done()
				time.Sleep(2 * time.Second)
				select {
				case returned <- time.Now():
				default:
				}
				return nil
			})
		}()
		l := <-first
		time.Sleep(time.Second)
		go func() {
			ended <- next.Manager.Lead(short, "key", time.Minute, func(term context.Context) error {
				second <- time.Now()
				<-term.Done()
				return nil
			})
		}()
		time.Sleep(time.Second)
		start := time.Now()
		require.NoError(t, next.Manager.Break(ctx, "key", harness.ManagerID(l)))
		at := <-returned
		require.Equal(t, start.Add(2*time.Second), at)
		require.Equal(t, at, <-second, "neither before nor later")
		cancel()
		<-ended
		<-ended
	})
}

func TestLeaderKeepsItsGracePeriodThroughAChangeOfMode(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		terms, _ := harness.Lead(t.Context(), b.Manager, time.Minute)
		term, operator := <-terms, b.Another(t).Manager
		defer close(term.Result)
		l := redislock.FromContext(term.Ctx)
		require.NoError(t, l.Downgrade(ctx))
		require.NoError(t, l.TryUpgrade(ctx))
		breakHolder(t, operator)
		_, err := operator.Acquire(ctx, "key", time.Minute, redislock.WithWaitTimeout(4*time.Second))
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
	})
}

// A leader has its grace period without its record, as just after the election, and also if it follows callers of
// its own manager.
func TestLeaderGetsAGracePeriodFromItsFirstMoment(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		operator := b.Another(t).Manager
		gate := harness.Acquire(t, operator, "key", time.Minute)
		var ahead []*redislock.Lock // enough for a local handover
		for range 3 {
			ahead = append(ahead, b.Manager.Lock(ctx, "key", time.Minute, redislock.WithAutoRenew(redislock.UntilUnlock)))
		}
		leading, stop := context.WithCancel(ctx)
		defer stop()
		terms, ended := make(chan struct{}), make(chan error)
		go func() {
			ended <- b.Manager.Lead(leading, "key", time.Minute, func(context.Context) error {
				close(terms)
				<-leading.Done()
				return nil
			})
		}()
		synctest.Wait()
		require.NoError(t, gate.Unlock())
		for _, l := range ahead {
			harness.Serve(t, l)
		}
		<-terms
		synctest.Wait()
		b.Server.Del(protocol.AboutOf("key"))

		info, err := operator.Inspect(ctx, "key")
		require.NoError(t, err)
		require.NoError(t, operator.Break(ctx, "key", info.Holders[0].ID))
		_, err = operator.Acquire(ctx, "key", time.Minute, redislock.WithWaitTimeout(4*time.Second))
		stop()
		<-ended
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
	})
}

// Of those who hold a key together one is broken, and the others keep it.
func TestBreakOfAPermitHolder(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		s := b.Manager.Semaphore("key", 3)
		one, err := s.Acquire(ctx, 1, time.Hour)
		require.NoError(t, err)
		two, err := s.Acquire(ctx, 2, time.Hour)
		require.NoError(t, err)
		wants := b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		require.NoError(t, b.Manager.Break(ctx, "key", harness.ManagerID(two), redislock.WithBreakGrace(time.Minute)))
		harness.RequireBroken(t, two)
		info, err := b.Manager.Inspect(ctx, "key")
		require.NoError(t, err)
		require.Len(t, info.Holders, 1)
		require.Equal(t, harness.ManagerID(one), info.Holders[0].ID)
		require.NoError(t, wants.Unlock())
		_, err = s.TryAcquire(ctx, 2, time.Hour)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.ErrorIs(t, two.Unlock(), redislock.ErrNotHeld)
		synctest.Wait()
		again, err := s.TryAcquire(ctx, 2, time.Hour)
		require.NoError(t, err)
		require.NoError(t, again.Unlock())
		require.NoError(t, one.Extend(ctx, time.Hour))
		require.NoError(t, one.Unlock())
	})
}

// A holder that receives no messages for a while learns of the break once it does again, even without renewals.
func TestDisconnectedHolderLearnsOfABreakLater(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		operator := b.Another(t)
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		time.Sleep(time.Minute)
		b.Refused.Store(true)
		b.Mu.Lock()
		for _, c := range b.Conns {
			_ = c.Close()
		}
		b.Mu.Unlock()
		require.NoError(t, operator.Manager.Break(ctx, "key", harness.ManagerID(l)))
		time.Sleep(time.Minute)
		require.NoError(t, l.Err())
		b.Refused.Store(false)
		start := time.Now()
		<-l.Done()
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		require.Less(t, time.Since(start), 30*time.Second)
	})
}

func TestBreakOfOneKeyOfAMultiKeyLock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		all := b.Manager.LockAll(ctx, []string{"a", "b"}, time.Hour)
		require.NoError(t, all.Wait().Err)
		info, err := b.Manager.Inspect(ctx, "b")
		require.NoError(t, err)
		require.NoError(t, b.Manager.Break(ctx, "b", info.Holders[0].ID))
		harness.RequireBroken(t, all)
		require.True(t, b.Server.Exists("a"), "the caller may need time to stop")
		require.ErrorIs(t, all.Unlock(), redislock.ErrNotHeld)
		synctest.Wait()
		require.False(t, b.Server.Exists("a"))
	})
}

func TestErrBrokenIsALoss(t *testing.T) {
	require.ErrorIs(t, redislock.ErrBroken, redislock.ErrLost)
	require.NotErrorIs(t, redislock.ErrLost, redislock.ErrBroken)
	require.False(t, strings.Contains(redislock.ErrBroken.Error(), "\n"))
}

// The holder unlocks as soon as it is told, so the second attempt finds nothing of it.
func TestBreakThatLosesItsReplySucceeds(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		time.Sleep(time.Second)
		go func() {
			<-l.Done()
			_ = l.Unlock()
		}()
		script := "local function leaseOf" // the text follows a digest that Redis does not know
		b.Loses.Store(&script)
		b.Delay.Store(int64(time.Millisecond))
		require.NoError(t, b.Manager.Break(ctx, "key", harness.ManagerID(l)))
		require.Nil(t, b.Loses.Load())
		require.ErrorIs(t, b.Manager.Break(ctx, "key", harness.ManagerID(l)), redislock.ErrNotHeld)
	})
}
