package events

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/notify"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// This file has the calls that come after Redis has said that a key is gone, while the manager looks up the cause.

// extendedBy returns the request of Extend for the lock that hold returns.
func extendedBy(name string, hold func(*testing.T, *harness.Bubble) *redislock.Lock) holderRequest {
	return holderRequest{name, "extend.lua", func(t *testing.T, b *harness.Bubble) (*redislock.Lock, func()) {
		l := hold(t, b)
		return l, func() { go func() { _ = l.Extend(ctx, time.Minute) }() }
	}}
}

// sharedLeases are locks whose Unlock sends no release for "key", because another lock uses the lease.
var sharedLeases = []holderRequest{
	extendedBy("inner lock", func(t *testing.T, b *harness.Bubble) *redislock.Lock {
		return b.EnterAgain(t, harness.Acquire(t, b.Manager, "key", time.Minute))
	}),
	extendedBy("outer lock", func(t *testing.T, b *harness.Bubble) *redislock.Lock {
		outer := harness.Acquire(t, b.Manager, "key", time.Minute)
		b.EnterAgain(t, outer)
		return outer
	}),
	extendedBy("grouped reader", func(t *testing.T, b *harness.Bubble) *redislock.Lock { return b.ReadTogether(t)[0] }),
	extendedBy("LockAll", func(t *testing.T, b *harness.Bubble) *redislock.Lock {
		all := harness.AcquireAll(t, b.Manager, []string{"key", "other"}, time.Minute)
		b.EnterAgain(t, all)
		return all
	}),
}

// findKeyGone returns a holder whose request has run after takeAway. The lookup of the cause reaches Redis after lookUp.
func (r holderRequest) findKeyGone(t *testing.T, b *harness.Bubble, d *harness.Delayer, takeAway func()) (l *redislock.Lock, lookUp func()) {
	l, reply := r.inFlight(t, b, d)
	takeAway()
	lookUp = d.HoldRequest(protocol.DigestOf("check.lua"))
	reply()
	synctest.Wait()
	require.False(t, harness.IsClosed(l.Done()))
	return l, lookUp
}

func TestNoCallSucceedsOnAKeyThatIsKnownToBeGone(t *testing.T) {
	harness.SkipIfShort(t)
	calls := map[string]func(*testing.T, *redislock.LockManager, *redislock.Lock){
		"Unlock": func(t *testing.T, _ *redislock.LockManager, l *redislock.Lock) {
			require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
			require.True(t, harness.IsClosed(l.Done()))
		},
		"Release with an ended context": func(t *testing.T, _ *redislock.LockManager, l *redislock.Lock) {
			ended, cancel := context.WithCancel(ctx)
			cancel()
			harness.RequireTakesAtMost(t, 0, func() { require.ErrorIs(t, l.Release(ended), redislock.ErrLost) })
		},
		"Err": func(t *testing.T, _ *redislock.LockManager, l *redislock.Lock) {
			require.ErrorIs(t, l.Err(), redislock.ErrLost)
			require.True(t, harness.IsClosed(l.Done()))
		},
		"Detach":     func(t *testing.T, _ *redislock.LockManager, l *redislock.Lock) { require.Error(t, l.Detach()) },
		"TryUpgrade": func(t *testing.T, _ *redislock.LockManager, l *redislock.Lock) { require.Error(t, l.TryUpgrade(ctx)) },
		"re-entry": func(t *testing.T, m *redislock.LockManager, l *redislock.Lock) {
			require.Error(t, m.RLock(harness.InsideOf(t, l), "key", time.Second, redislock.WithReentry()).Wait().Err)
		},
	}
	for _, request := range slices.Concat(holderRequests, sharedLeases) {
		for name, call := range calls {
			t.Run(request.name+"/"+name, func(t *testing.T) {
				harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
					l, lookUp := request.findKeyGone(t, b, d, func() { b.Server.Del("key") })
					defer lookUp()
					harness.RequireTakesAtMost(t, notify.HolderLookupTimeout, func() {
						call(t, b.Manager, l)
						<-l.Done()
					})
					require.ErrorIs(t, l.Err(), redislock.ErrLost)
				})
			})
		}
	}
}

func TestUnlockDuringTheLookupReportsTheBreak(t *testing.T) {
	const reason = "deploy hangs"
	for _, request := range holderRequests {
		t.Run(request.name, func(t *testing.T) {
			harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
				defer d.HoldIncoming(reason)()
				l, lookUp := request.findKeyGone(t, b, d, func() {
					breakHolder(t, b.Another(t).Manager, redislock.WithReason(reason), redislock.WithBreakGrace(time.Hour))
				})
				time.AfterFunc(time.Millisecond, lookUp)
				require.ErrorIs(t, l.Unlock(), redislock.ErrBroken)
				synctest.Wait()
				value, _ := b.Server.Get("key")
				require.False(t, protocol.IsBroken(value), "Unlock ends the grace period")
			})
		})
	}
}

// Redis confirms an extension and loses the key. The reply to a later request overtakes the confirmation.
func TestLateConfirmationDoesNotHideAKnownLoss(t *testing.T) {
	for name, call := range map[string]func(context.Context, *redislock.LockManager, *redislock.Lock) error{
		"Extend": func(_ context.Context, _ *redislock.LockManager, l *redislock.Lock) error {
			return l.Extend(ctx, time.Hour)
		},
		"re-entry": func(session context.Context, m *redislock.LockManager, _ *redislock.Lock) error {
			return m.Lock(session, "key", time.Hour, redislock.WithReentry()).Wait().Err
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
				harness.ListenForNotices(t, b.Manager)
				session := b.Manager.Session(ctx)
				l, err := b.Manager.Acquire(session, "key", time.Minute)
				require.NoError(t, err)
				confirm, result := d.HoldIncoming(":3600000\r\n"), make(chan error, 1)
				go func() { result <- call(session, b.Manager, l) }()
				synctest.Wait()

				defer d.HoldRequest(protocol.DigestOf("check.lua"))()
				b.Server.Del("key")
				go func() { _ = l.Extend(ctx, time.Minute) }()
				time.Sleep(notify.HolderLookupTimeout / 2)
				confirm()
				require.ErrorIs(t, <-result, redislock.ErrLost)
				require.ErrorIs(t, l.Err(), redislock.ErrLost)
			})
		})
	}
}

// LockAll has waited for its last key, and the confirmation of both is late. Meanwhile a renewal finds the first key gone.
func TestLockAllIsNotGrantedWithAKeyThatIsKnownToBeGone(t *testing.T) {
	harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
		harness.ListenForNotices(t, b.Manager)
		const ttl = 3 * time.Second
		holder := harness.Acquire(t, b.Another(t).Manager, "other", time.Minute)
		all := b.Manager.LockAll(ctx, []string{"key", "other"}, ttl)
		time.Sleep(ttl/3 - 20*time.Millisecond)
		confirm := d.HoldIncoming(":3000\r\n")
		require.NoError(t, holder.Unlock())
		synctest.Wait()

		defer d.HoldRequest(protocol.DigestOf("check.lua"))()
		require.NoError(t, b.Server.Set("key", "another program's"))
		time.Sleep(notify.HolderLookupTimeout / 2)
		confirm()
		time.Sleep(notify.HolderLookupTimeout)
		harness.RequireWaiting(t, all)
		require.NoError(t, all.Unlock())
	})
}

func TestErrDuringTheLookupReportsTheBreak(t *testing.T) {
	const reason = "deploy hangs"
	for _, request := range slices.Concat(holderRequests, sharedLeases[3:]) {
		t.Run(request.name, func(t *testing.T) {
			harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
				defer d.HoldIncoming(reason)()
				l, lookUp := request.findKeyGone(t, b, d, func() { breakHolder(t, b.Another(t).Manager, redislock.WithReason(reason)) })
				time.AfterFunc(time.Millisecond, lookUp)
				harness.RequireTakesAtMost(t, time.Millisecond, func() { require.ErrorIs(t, l.Err(), redislock.ErrBroken) })
			})
		})
	}
}

// deleteBeforeARenewal returns as a renewal of "key" has found it gone. The lookup of the cause hangs.
func deleteBeforeARenewal(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
	time.Sleep(90 * time.Second) // Redis has the scripts
	t.Cleanup(d.HoldRequest(protocol.DigestOf("check.lua")))
	b.Server.Del("key")
	for d.Request.Load() != nil {
		time.Sleep(notify.HolderLookupTimeout / 2)
	}
}

func TestFirstWaitDuringTheLookupFails(t *testing.T) {
	harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
		l := b.Manager.Lock(ctx, "key", time.Minute, redislock.WithAutoRenew(time.Hour))
		deleteBeforeARenewal(t, b, d)
		require.False(t, harness.IsClosed(l.Done()))
		require.ErrorIs(t, l.Wait().Err, redislock.ErrLost)
	})
}

func TestElectorDoesNotLeadDuringTheLookup(t *testing.T) {
	harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
		e := b.Manager.Elector("key", time.Minute)
		go func() { _ = e.Run(t.Context()) }()
		time.Sleep(time.Second)
		term, _, leads := e.Context()
		require.True(t, leads)
		deleteBeforeARenewal(t, b, d)
		require.NoError(t, term.Err())
		harness.RequireTakesAtMost(t, 0, func() { require.False(t, e.IsLeader()) })
	})
}
