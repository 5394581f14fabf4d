package faults

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// A waiter that learns late of its turn is told at once, and its lease is made up to the TTL afterwards (G6).

const (
	lateTTL   = 10 * time.Second
	lateStall = 3 * time.Second
)

// A lateTurn is a process whose network can hold back all that Redis sends.
type lateTurn struct {
	*harness.Bubble
	network    *harness.Delayer
	other      *redislock.LockManager
	stallEnds  atomic.Int64 // in Unix ns
	extensions atomic.Int32
}

func withLateTurn(t *testing.T, test func(t *testing.T, p *lateTurn), opts ...redislock.Option) {
	harness.InBubbleWithDelays(t, &harness.Bubble{Own: opts}, func(t *testing.T, b *harness.Bubble, network *harness.Delayer) {
		other, confirmed := b.Another(t), harness.ImitateWait(func() int64 { return 1 })
		other.AddHook(confirmed)
		b.AddHook(confirmed)
		p := &lateTurn{Bubble: b, network: network, other: other.Manager}
		warm := harness.Acquire(t, b.Manager, "warm", time.Hour) // so that no script is sent twice
		require.NoError(t, warm.Extend(ctx, time.Hour))
		require.NoError(t, warm.Unlock())
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			for _, cmd := range cmds {
				if harness.IsScript(cmd, "extend.lua") {
					p.extensions.Add(1)
				}
			}
			defer func() { time.Sleep(time.Until(time.Unix(0, p.stallEnds.Load()))) }()
			return next(ctx, cmds)
		}))
		test(t, p)
	})
}

func (p *lateTurn) stall(d time.Duration) { p.stallEnds.Store(time.Now().Add(d).UnixNano()) }

// handOver releases the holder's lock as a stall begins, and returns as it ends.
func (p *lateTurn) handOver(t *testing.T, holder *redislock.Lock, stall time.Duration) {
	time.Sleep(time.Second) // the waiters have found the key taken
	p.stall(stall)
	defer p.network.HoldIncoming(protocol.GrantChannel)()
	require.NoError(t, holder.Unlock())
	time.Sleep(stall)
}

// lock returns a lock on "key" whose caller has just learned of its turn, after a stall.
func (p *lateTurn) lock(t *testing.T, ttl, stall time.Duration, opts ...redislock.LockOption) *redislock.Lock {
	holder := harness.Acquire(t, p.other, "key", time.Hour)
	l := p.Manager.Lock(ctx, "key", ttl, opts...)
	p.handOver(t, holder, stall)
	harness.RequireTakesAtMost(t, 0, func() { require.NoError(t, l.Wait().Err) })
	return l
}

// requireLastsOneTTL checks that locks which were acquired at the given time expire one TTL later, like any other.
func (p *lateTurn) requireLastsOneTTL(t *testing.T, told time.Time, locks ...*redislock.Lock) {
	t.Helper()
	for _, l := range locks {
		<-l.Done()
		require.WithinRange(t, time.Now(), told.Add(lateTTL*99/100-2*harness.LossMargin), told.Add(lateTTL))
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		require.ErrorContains(t, l.Err(), "use WithAutoRenew")
	}
	time.Sleep(time.Until(told.Add(lateTTL + 210*time.Millisecond))) // the key of sharers outlasts their leases by 200 ms
	next, err := p.other.TryLock(ctx, "key", lateTTL)
	require.NoError(t, err, "the key is taken beyond the TTL")
	require.NoError(t, next.Unlock())
	for _, l := range locks {
		require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
	}
}

func TestLateTurnLastsOneTTL(t *testing.T) {
	type doer func(m *redislock.LockManager, work func(context.Context) error) error
	exclusive := func(opts ...redislock.LockOption) doer {
		return func(m *redislock.LockManager, work func(context.Context) error) error {
			return m.Do(ctx, "key", lateTTL, work, opts...)
		}
	}
	for name, c := range map[string]struct {
		do   doer
		opts []redislock.Option
	}{
		"exclusive":    {do: exclusive()},
		"chosen value": {do: exclusive(harness.WorkerValue)},
		"minimum hold": {do: exclusive(redislock.WithMinHold(lateTTL))},
		"polling":      {do: exclusive(), opts: []redislock.Option{redislock.WithPolling(100 * time.Millisecond)}},
		"reader": {do: func(m *redislock.LockManager, work func(context.Context) error) error {
			return m.RDo(ctx, "key", lateTTL, work)
		}},
		"permit": {do: func(m *redislock.LockManager, work func(context.Context) error) error {
			return m.Semaphore("key", 2).Do(ctx, 1, lateTTL, work)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withLateTurn(t, func(t *testing.T, p *lateTurn) {
				holder := harness.Acquire(t, p.other, "key", time.Hour)
				granted := make(chan *redislock.Lock)
				go func() {
					_ = c.do(p.Manager, func(ctx context.Context) error {
						granted <- redislock.FromContext(ctx)
						<-t.Context().Done() // requireLastsOneTTL unlocks
						return nil
					})
				}()
				p.handOver(t, holder, lateStall)
				var l *redislock.Lock
				harness.RequireTakesAtMost(t, 0, func() { l = harness.Receive(t, granted) })
				require.Less(t, time.Until(l.ValidUntil()), lateTTL-2*time.Second)
				p.requireLastsOneTTL(t, time.Now(), l)
				require.EqualValues(t, 1, p.extensions.Load())
			}, c.opts...)
		})
	}
}

// The grant is the first that the caller hears of its call: the reply that it stands in the queue is later still.
func TestLateTurnThatOvertakesItsJoinLastsOneTTL(t *testing.T) {
	withLateTurn(t, func(t *testing.T, p *lateTurn) {
		holder := harness.Acquire(t, p.other, "key", time.Hour)
		waiting, giveUp := context.WithCancel(ctx)
		p.Manager.Lock(waiting, "key", time.Hour) // so the next caller joins at once
		time.Sleep(time.Second)
		p.stall(lateStall + time.Millisecond)
		l := p.Manager.Lock(ctx, "key", lateTTL)
		synctest.Wait()
		giveUp()
		synctest.Wait()
		deliver := p.network.HoldIncoming(protocol.GrantChannel)
		require.NoError(t, holder.Unlock())
		time.Sleep(lateStall)
		deliver()
		harness.RequireTakesAtMost(t, 0, func() { require.NoError(t, l.Wait().Err) })
		p.requireLastsOneTTL(t, time.Now(), l)
	})
}

func TestLateTurnOfAReaderGroupCostsOneRequest(t *testing.T) {
	withLateTurn(t, func(t *testing.T, p *lateTurn) {
		readers, writer := harness.ReaderGroup(t, p.Bubble, 5, lateTTL)
		holder, err := p.other.Resume(ctx, writer.Handle(), time.Hour)
		require.NoError(t, err)
		p.handOver(t, holder, lateStall)
		require.NoError(t, readers[0].Wait().Err)
		told := time.Now()
		require.NoError(t, readers[0].Extend(ctx, lateTTL)) // which does not count for the others
		require.NoError(t, readers[0].Unlock())
		before := p.Manager.Stats().Extended
		p.requireLastsOneTTL(t, told, readers[1:]...)
		require.EqualValues(t, 2, p.extensions.Load())
		require.EqualValues(t, 4, p.Manager.Stats().Extended-before)
	})
}

func TestLateTurnLastsOneTTLWhateverTheHolderDoes(t *testing.T) {
	harness.SkipIfShort(t)
	reenter := func(t *testing.T, p *lateTurn, l *redislock.Lock) *redislock.Lock {
		inner, err := p.Manager.Acquire(harness.InsideOf(t, l), "key", time.Second, redislock.WithReentry(), redislock.WithAutoRenew(time.Second))
		require.NoError(t, err)
		return inner
	}
	for name, work := range map[string]func(*testing.T, *lateTurn, *redislock.Lock){
		"short extension": func(t *testing.T, _ *lateTurn, l *redislock.Lock) { require.NoError(t, l.Extend(ctx, time.Second)) },
		"renewed re-entry": func(t *testing.T, p *lateTurn, l *redislock.Lock) {
			require.NoError(t, reenter(t, p, l).Unlock())
		},
		"re-entry beyond its longest hold": func(t *testing.T, p *lateTurn, l *redislock.Lock) {
			inner := reenter(t, p, l)
			time.Sleep(lateTTL - 2*time.Second)
			require.EqualValues(t, 2, p.extensions.Load(), "one for the re-entry, and one for the late turn")
			require.NoError(t, inner.Unlock())
		},
		"conversions that outdate each request": func(t *testing.T, p *lateTurn, l *redislock.Lock) {
			p.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
				if harness.IsScript(cmds[0], "extend.lua") {
					time.Sleep(100 * time.Millisecond)
				}
				return next(ctx, cmds)
			}))
			for range 100 {
				require.NoError(t, l.Downgrade(ctx))
				require.NoError(t, l.TryUpgrade(ctx))
				time.Sleep(80 * time.Millisecond)
			}
		},
		"silent connections": func(_ *testing.T, p *lateTurn, _ *redislock.Lock) { p.Silence() },
	} {
		t.Run(name, func(t *testing.T) {
			withLateTurn(t, func(t *testing.T, p *lateTurn) {
				l := p.lock(t, lateTTL, lateStall)
				told := time.Now()
				work(t, p, l)
				p.requireLastsOneTTL(t, told, l)
			})
		})
	}
}

func TestOnlyALateTurnIsMadeUpFor(t *testing.T) {
	for name, hold := range map[string]func(*testing.T, *lateTurn) *redislock.Lock{
		"on time":         func(t *testing.T, p *lateTurn) *redislock.Lock { return p.lock(t, lateTTL, 0) },
		"within a second": func(t *testing.T, p *lateTurn) *redislock.Lock { return p.lock(t, 3*time.Second, 900*time.Millisecond) },
		"within a tenth":  func(t *testing.T, p *lateTurn) *redislock.Lock { return p.lock(t, time.Minute, lateStall) },
		"within a long hold": func(t *testing.T, p *lateTurn) *redislock.Lock {
			return p.lock(t, time.Second, lateStall, redislock.WithMinHold(lateTTL))
		},
		"brief work": func(t *testing.T, p *lateTurn) *redislock.Lock {
			l := p.lock(t, lateTTL, lateStall)
			time.Sleep(2 * time.Second)
			require.NoError(t, l.Unlock())
			return l
		},
		"extended by its holder": func(t *testing.T, p *lateTurn) *redislock.Lock {
			l := p.lock(t, lateTTL, lateStall)
			require.NoError(t, l.Extend(ctx, lateTTL))
			p.extensions.Add(-1)
			return l
		},
		"free key": func(t *testing.T, p *lateTurn) *redislock.Lock {
			p.stall(lateStall)
			return harness.Acquire(t, p.Manager, "key", lateTTL)
		},
		"try": func(t *testing.T, p *lateTurn) *redislock.Lock {
			p.stall(lateStall)
			l, err := p.Manager.TryLock(ctx, "key", lateTTL)
			require.NoError(t, err)
			return l
		},
	} {
		t.Run(name, func(t *testing.T) {
			withLateTurn(t, func(t *testing.T, p *lateTurn) {
				l := hold(t, p)
				time.Sleep(2 * time.Minute)
				require.Zero(t, p.extensions.Load())
				require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
			})
		})
	}
}

// No replica confirms a renewal. So after a failover, a lease that was made up for could overlap the next holder's.
func TestLateTurnIsNotMadeUpForWithReplicas(t *testing.T) {
	withLateTurn(t, func(t *testing.T, p *lateTurn) {
		l := p.lock(t, lateTTL, lateStall)
		require.Less(t, time.Until(l.ValidUntil()), lateTTL-2*time.Second)
		<-l.Done()
		require.Zero(t, p.extensions.Load())
		require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
	}, redislock.WithReplicas(1, time.Second))
}

// Less is left than the shortest pause between renewals, which is a thirtieth of the TTL.
func TestRenewedLockSurvivesAVeryLateTurn(t *testing.T) {
	const ttl = 3 * time.Second
	withLateTurn(t, func(t *testing.T, p *lateTurn) {
		l := p.lock(t, ttl, ttl-ttl/30, redislock.WithAutoRenew(time.Minute))
		require.Less(t, time.Until(l.ValidUntil()), ttl/30)
		time.Sleep(3 * ttl)
		require.NoError(t, l.Unlock())
	})
}

// Only a renewed lock shortens a lease that is longer than it has asked for.
func TestLateTurnKeepsALeaseThatAnOperatorHasProlonged(t *testing.T) {
	withLateTurn(t, func(t *testing.T, p *lateTurn) {
		l := p.lock(t, lateTTL, lateStall)
		require.NoError(t, p.Client.Expire(ctx, "key", time.Hour).Err())
		for range 2 {
			require.NoError(t, l.Extend(ctx, lateTTL))
		}
		require.Equal(t, time.Hour, p.Server.TTL("key"))
		require.NoError(t, l.Unlock())
	})
}

func TestRefusedTopUpIsTriedAgain(t *testing.T) {
	withLateTurn(t, func(t *testing.T, p *lateTurn) {
		var refused atomic.Bool
		p.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if harness.IsScript(cmds[0], "extend.lua") && !refused.Swap(true) {
				harness.AsIfWritten(cmds)
				return harness.FailAll(cmds, harness.ErrorReply("ERR refused"))
			}
			return next(ctx, cmds)
		}))
		l := p.lock(t, lateTTL, lateStall)
		p.requireLastsOneTTL(t, time.Now(), l)
		require.True(t, refused.Load())
	})
}
