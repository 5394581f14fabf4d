package events

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/notify"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// This file has the notice of a Break race with a reply which says only that the key is no longer the holder's.

// A holderRequest is a request that can find a held lock's key gone.
type holderRequest struct {
	name, script string
	// hold returns the holder of "key", and a function that makes its manager send the request.
	hold func(t *testing.T, b *harness.Bubble) (l *redislock.Lock, send func())
}

var holderRequests = []holderRequest{
	{"local handover", "local_handover.lua", func(t *testing.T, b *harness.Bubble) (*redislock.Lock, func()) {
		return secondInLocalHandover(t, b)[0], func() { time.Sleep(untilConfirmation) }
	}},
	{"renewal", "extend.lua", func(t *testing.T, b *harness.Bubble) (*redislock.Lock, func()) {
		l := harness.Acquire(t, b.Manager, "key", 3*time.Second, redislock.WithAutoRenew(time.Hour))
		return l, func() { time.Sleep(time.Second) }
	}},
	{"Extend", "extend.lua", func(t *testing.T, b *harness.Bubble) (*redislock.Lock, func()) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		return l, func() { go func() { _ = l.Extend(ctx, time.Minute) }() }
	}},
	{"Downgrade", "convert.lua", func(t *testing.T, b *harness.Bubble) (*redislock.Lock, func()) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		return l, func() { go func() { _ = l.Downgrade(ctx) }() }
	}},
}

// untilConfirmation is how long after a local handover the manager asks whether it still has the key.
const untilConfirmation = 5 * time.Millisecond

// secondInLocalHandover returns a holder that has got "key" in memory, and the waiters behind it.
func secondInLocalHandover(t *testing.T, b *harness.Bubble) []*redislock.Lock {
	locks := b.LocalHandover(t)
	harness.Serve(t, locks[0])
	require.NoError(t, locks[1].Wait().Err)
	return locks[1:]
}

// inFlight returns a holder whose request reaches Redis after deliver.
func (r holderRequest) inFlight(t *testing.T, b *harness.Bubble, d *harness.Delayer) (l *redislock.Lock, deliver func()) {
	harness.ListenForNotices(t, b.Manager)
	warm := harness.Acquire(t, b.Manager, "warm", time.Minute)
	require.NoError(t, warm.Extend(ctx, time.Minute)) // later extensions name the script by its digest
	require.NoError(t, warm.Unlock())
	l, send := r.hold(t, b)
	synctest.Wait()
	deliver = d.HoldRequest(protocol.DigestOf(r.script))
	send()
	synctest.Wait()
	require.Nil(t, d.Request.Load(), "the request was not sent")
	return l, deliver
}

func TestHolderLearnsWhyItWasBrokenWhicheverComesFirst(t *testing.T) {
	harness.SkipIfShort(t)
	const reason = "deploy hangs"
	for _, request := range holderRequests {
		for _, first := range []string{"notice", "reply"} {
			for _, grace := range []time.Duration{0, time.Hour} {
				t.Run(request.name+"/"+first+"/"+grace.String(), func(t *testing.T) {
					harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
						l, reply := request.inFlight(t, b, d)
						defer reply()
						notice := d.HoldIncoming(reason)
						defer notice()
						breakHolder(t, b.Another(t).Manager, redislock.WithReason(reason), redislock.WithBreakGrace(grace))
						require.NoError(t, l.Err())

						order := []func(){notice, reply}
						if first == "reply" {
							order = []func(){reply, notice}
						}
						for _, deliver := range order {
							deliver()
							synctest.Wait()
							require.ErrorIs(t, l.Err(), redislock.ErrBroken)
							require.ErrorContains(t, l.Err(), reason)
						}
						require.ErrorIs(t, l.Unlock(), redislock.ErrBroken)
						synctest.Wait()
						value, _ := b.Server.Get("key")
						require.False(t, protocol.IsBroken(value), "Unlock ends the grace period")
					})
				})
			}
		}
	}
}

func TestHolderLearnsOfALossWhoseCauseIsUnknown(t *testing.T) {
	for _, request := range holderRequests {
		t.Run(request.name, func(t *testing.T) {
			harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
				l, reply := request.inFlight(t, b, d)
				defer d.HoldRequest(protocol.DigestOf("check.lua"))()
				b.Server.Del("key")
				reply()
				synctest.Sleep(notify.HolderLookupTimeout)
				require.ErrorIs(t, l.Err(), redislock.ErrLost)
				require.NotErrorIs(t, l.Err(), redislock.ErrBroken)
			})
		})
	}
}

func TestLostKeyIsNotPassedOnWhileTheCauseIsLookedUp(t *testing.T) {
	harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
		harness.ListenForNotices(t, b.Manager)
		locks := secondInLocalHandover(t, b)
		synctest.Wait()
		defer d.HoldRequest(protocol.DigestOf("check.lua"))()
		require.NoError(t, b.Server.Set("key", "another program's"))
		go func() { _ = locks[0].Extend(ctx, time.Minute) }()
		synctest.Wait()
		_ = locks[0].Unlock()
		synctest.Wait()
		harness.RequireWaiting(t, locks[1:]...)

		b.Server.Del("key")
		for _, l := range locks[1:] {
			harness.Serve(t, l)
		}
	})
}
