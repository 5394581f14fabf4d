package sharing

import (
	"context"
	"os"
	"sync/atomic"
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

// A lock may get another owner value: by a change of its mode, in a local handover, or in the company of other readers.
// A request that is still under way names the former value. What it leaves in Redis is undone, and nothing else.

// withEachLateFate runs a test with a request that is carried out late, and then answered or not.
func withEachLateFate(t *testing.T, test func(t *testing.T, b *harness.Bubble, delayNext func())) {
	for name, f := range map[string]harness.Fate{"answered": {Before: harness.Lateness}, "unanswered": {Before: harness.Lateness, Lost: true}} {
		t.Run(name, func(t *testing.T) {
			b := &harness.Bubble{Own: []redislock.Option{redislock.WithKeyspaceEvents(redislock.KeyspaceOff)}} // so nobody looks by chance
			harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) {
				w := harness.NewWire(b)
				require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Hour).Unlock())
				test(t, b, func() { w.Next.Store(&f) })
			})
		})
	}
}

func TestLateAcquireAfterAModeChangeLeavesNothing(t *testing.T) {
	withEachLateFate(t, func(t *testing.T, b *harness.Bubble, delayNext func()) {
		delayNext()
		writer := harness.Acquire(t, b.Manager, "written", time.Hour)
		require.NoError(t, writer.Downgrade(ctx))
		require.NoError(t, writer.Unlock())

		delayNext()
		reader := b.Manager.RLock(ctx, "read", time.Hour)
		require.NoError(t, reader.Wait().Err)
		require.NoError(t, reader.TryUpgrade(ctx))
		require.NoError(t, reader.Downgrade(ctx))

		time.Sleep(2 * harness.Lateness)
		require.False(t, b.Server.Exists("written"), "the key is taken for nobody")
		require.NoError(t, reader.TryUpgrade(ctx), "it reads beside its former self")
		require.NoError(t, reader.Unlock())
	})
}

// slowConversions returns a hook of a client that delays the answers of convert.lua.
func slowConversions(d time.Duration) harness.PipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		if harness.IsScript(cmds[0], "convert.lua") {
			defer time.Sleep(d)
		}
		return next(ctx, cmds)
	}
}

// firstConversion makes a hook of a client that reports a time-out for the first call of convert.lua.
type firstConversion struct {
	runs bool // Redis gets the call, and the time-out comes seconds later; otherwise the call is kept back
	args atomic.Pointer[[]any]
}

func (h *firstConversion) hook() harness.PipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		if !harness.IsScript(cmds[0], "convert.lua") {
			return next(ctx, cmds)
		}
		args := append(protocol.Eval("convert.lua", false), cmds[0].Args()[2:]...)
		if !h.args.CompareAndSwap(nil, &args) {
			return next(ctx, cmds)
		}
		harness.AsIfWritten(cmds)
		if h.runs {
			_ = next(ctx, []redis.Cmder{redis.NewCmd(ctx, args...)})
			time.Sleep(5 * time.Second)
		}
		return harness.FailAll(cmds, os.ErrDeadlineExceeded)
	}
}

// The copy of an upgrade is refused, and the first request arrives when the other reader has left.
func TestLateUpgradeThatWasRefusedChangesNothing(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		first, other := new(firstConversion), b.Another(t)
		b.AddHook(first.hook())
		l, beside := harness.AcquireRead(t, b.Manager, "key", time.Hour), harness.AcquireRead(t, other.Manager, "key", time.Hour)
		token, until := l.Token(), l.ValidUntil()
		require.ErrorIs(t, l.TryUpgrade(ctx), redislock.ErrNotAcquired)
		require.NoError(t, beside.Unlock())
		require.NoError(t, b.Client.Do(ctx, *first.args.Load()...).Err())

		require.Equal(t, redislock.Shared, l.Mode())
		require.Equal(t, token, l.Token())
		require.Equal(t, until, l.ValidUntil())
		beside, err := other.Manager.TryRLock(ctx, "key", time.Hour)
		require.NoError(t, err, "the key has a writer")
		require.NoError(t, beside.Unlock())
		require.NoError(t, l.Extend(ctx, 2*time.Hour))
		require.NoError(t, l.TryUpgrade(ctx))
		require.NoError(t, l.Unlock())
		require.False(t, b.Server.Exists("key"))
	})
}

// A conversion waits for as long as an answer takes, however short the TTL is.
func TestModeChangeOnAHighLatencyLinkIsSentOnce(t *testing.T) {
	const way = 800 * time.Millisecond
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		b.Delay.Store(int64(way))
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Hour).Unlock())
		time.Sleep(time.Minute)
		l := harness.Acquire(t, b.Manager, "key", 6*time.Second)
		harness.RequireTakesAtMost(t, 4*way, func() { require.NoError(t, l.Downgrade(ctx)) }) // it may need a new connection
		require.NoError(t, l.Unlock())
		time.Sleep(time.Minute)
	})
}

// Renewals name an owner value that is outdated when they arrive. The conversions renew the lease in their place, up to
// the longest hold.
func TestRepeatedModeChangesKeepARenewedLock(t *testing.T) {
	harness.SkipIfShort(t)
	const ttl, longest = 3 * time.Second, 20 * time.Second
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", ttl, redislock.WithAutoRenew(longest))
		began := time.Now()
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if !harness.IsGreeting(cmds) {
				time.Sleep(100 * time.Millisecond) // so that a conversion overtakes each renewal
			}
			return next(ctx, cmds)
		}))
		for l.Downgrade(ctx) == nil && l.TryUpgrade(ctx) == nil && time.Since(began) < 2*longest {
			require.LessOrEqual(t, time.Until(l.ValidUntil()), b.Server.TTL("key"))
			time.Sleep(40 * time.Millisecond)
		}
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		require.WithinRange(t, l.ValidUntil(), began.Add(longest-100*time.Millisecond), began.Add(longest))
	})
}

// The way to Redis gets long all at once. A conversion whose answer is only slow is not sent again.
func TestModeChangesWithRisingLatency(t *testing.T) {
	const way = 600 * time.Millisecond
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", 8*time.Second, redislock.WithAutoRenew(time.Hour))
		time.Sleep(time.Millisecond)
		b.Delay.Store(int64(way))
		require.NoError(t, l.Downgrade(ctx))
		harness.RequireTakesAtMost(t, way, func() { require.NoError(t, l.TryUpgrade(ctx)) })
		require.NoError(t, l.Unlock())
		time.Sleep(time.Minute)
	})
}

// The copy that is answered renews the lease, also if the first request has made the change.
func TestHedgedModeChangeRenewsTheLease(t *testing.T) {
	for name, reads := range map[string]bool{"Downgrade": false, "TryUpgrade": true} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				l := harness.Acquire(t, b.Manager, "key", time.Hour, redislock.WithAutoRenew(redislock.UntilUnlock))
				convert := l.Downgrade
				if reads {
					require.NoError(t, l.Downgrade(ctx))
					convert = l.TryUpgrade
				}
				b.AddHook((&firstConversion{runs: true}).hook())
				require.NoError(t, convert(ctx))
				require.Equal(t, time.Hour-time.Hour/100, time.Until(l.ValidUntil()).Round(time.Second))
				require.NoError(t, l.Unlock())
			})
		})
	}
}

// A writer is granted the key while it looks at the line, and becomes a reader before that look is answered. The look
// has put a writer into the line, who would keep all other readers out.
func TestRecheckRacingWithADowngradeLeavesNoWaiter(t *testing.T) {
	const lookTakes = 100 * time.Millisecond
	for name, downgradeTakes := range map[string]time.Duration{"the look ends last": 0, "the downgrade ends last": 2 * lookTakes} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				w, other := harness.NewWire(b), b.Another(t)
				b.AddHook(slowConversions(downgradeTakes))
				holder := harness.Acquire(t, other.Manager, "key", time.Hour)
				l := b.Manager.Lock(ctx, "key", time.Hour)
				time.Sleep(harness.Lateness)
				w.Next.Store(&harness.Fate{Before: lookTakes})
				inside.Of(b.Manager).Recheck("key")
				synctest.Wait()
				require.NoError(t, holder.Unlock())
				require.NoError(t, l.Wait().Err)
				require.NoError(t, l.Downgrade(ctx))

				time.Sleep(harness.Lateness)
				reader, err := other.Manager.TryRLock(ctx, "key", time.Hour)
				require.NoError(t, err)
				require.NoError(t, reader.Unlock())
				require.NoError(t, l.Unlock())
				require.False(t, b.Server.Exists("key"))
			})
		})
	}
}

// The first request of a reader ends when that reader has left, and those that came with it still read.
func TestLateAcquireReleasesNothingOfOtherReaders(t *testing.T) {
	withEachLateFate(t, func(t *testing.T, b *harness.Bubble, delayNext func()) {
		other := b.Another(t)
		writer := harness.Acquire(t, other.Manager, "key", time.Hour)
		delayNext()
		var readers []*redislock.Lock
		for range 3 {
			readers = append(readers, b.Manager.RLock(ctx, "key", time.Hour))
		}
		time.Sleep(harness.Lateness / 2)
		require.NoError(t, writer.Unlock())
		harness.Serve(t, readers[0])
		require.NoError(t, readers[1].Wait().Err)

		time.Sleep(2 * harness.Lateness)
		_, err := other.Manager.TryLock(ctx, "key", time.Hour)
		require.ErrorIs(t, err, redislock.ErrNotAcquired, "a writer beside readers")
		harness.Serve(t, readers[1])
		harness.Serve(t, readers[2])
		require.False(t, b.Server.Exists("key"))
	})
}

// The first request of a caller fails when that caller has had its turn, and has passed the lock on.
func TestLateAcquireReleasesNothingOfALocalHandover(t *testing.T) {
	withEachLateFate(t, func(t *testing.T, b *harness.Bubble, delayNext func()) {
		holder, ahead := b.Queue(t, 8)
		time.Sleep(2 * time.Second) // after which the key counts as free
		require.NoError(t, holder.Unlock())
		require.NoError(t, ahead[0].Wait().Err)
		synctest.Wait() // all have left the line for a local handover, so the next caller begins with a claim

		delayNext()
		var behind []*redislock.Lock
		for range 4 {
			behind = append(behind, b.Manager.Lock(ctx, "key", time.Minute))
		}
		time.Sleep(harness.Lateness / 2)
		for _, l := range append(ahead, behind[0]) {
			require.NoError(t, l.Wait().Err)
			synctest.Wait()
			require.NoError(t, l.Unlock())
		}
		require.NoError(t, behind[1].Wait().Err)

		time.Sleep(2 * harness.Lateness)
		value, err := b.Server.Get("key")
		require.NoError(t, err)
		require.Equal(t, behind[1].Value(), value, "the key was released under its holder")
		for _, l := range behind[1:] {
			harness.Serve(t, l)
		}
	})
}

// A manager's first conversion knows the round trip from its locks, and does not wait as for an unknown server.
func TestFirstModeChangeGetsPastASilentConnectionInTime(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", 8*time.Second)
		time.Sleep(10 * time.Millisecond)
		digest := protocol.DigestOf("convert.lua")
		b.Swallows.Store(&digest)
		harness.RequireTakesAtMost(t, 500*time.Millisecond, func() { require.NoError(t, l.Downgrade(ctx)) })
		require.Nil(t, b.Swallows.Load())
		require.NoError(t, l.Unlock())
	})
}

// The last reader of a group converts the group's lease. Its manager subscribes anew meanwhile, and asks Redis for the old
// owner value, which the conversion has replaced.
func TestGroupedReaderKeepsItsLockIfACheckOvertakesItsUpgrade(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		readers := b.ReadTogether(t)
		require.NoError(t, readers[0].Unlock())
		harness.ListenForNotices(t, b.Manager)
		require.NoError(t, readers[1].TryUpgrade(ctx)) // so that Redis has the script
		require.NoError(t, readers[1].Downgrade(ctx))
		var checks atomic.Int32
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			err := next(ctx, cmds)
			if harness.IsScript(cmds[0], "check.lua") {
				checks.Add(1)
			} else if harness.IsScript(cmds[0], "convert.lua") && checks.Load() == 0 {
				b.Cut()
				time.Sleep(200 * time.Millisecond)
			}
			return err
		}))
		require.NoError(t, readers[1].TryUpgrade(ctx))
		require.NotZero(t, checks.Load())
		time.Sleep(time.Second)
		require.NoError(t, readers[1].Unlock())
	})
}
