package queue

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// newVerified returns a backend that sends nothing, a ticket that is in the queue, and the grant that makes it the holder.
// The server has confirmed the backend's subscription. It is called without the mutex.
func newVerified(t *testing.T) (*Backend, *ticket, protocol.Grant) {
	m, l := newOfflineBackend(t, "key")
	m.Mu.Lock()
	t.Cleanup(m.Mu.Unlock)
	s, sl, now := m.Servers[0], l.line.slot, time.Now()
	s.events.slots[sl.channel] = sl
	sl.ready, sl.readyAt = true, now.Add(-time.Second)
	sl.health.verified, sl.health.probedAt = true, now
	l.epoch, l.asOf = sl.health.epoch, time.Hour
	s.Clock.Observe(now, now, time.Hour)
	return m, l, protocol.Grant{Token: 1, Server: time.Hour + time.Millisecond, Seq: l.Seq, Key: l.Key, Value: l.Value}
}

// awaitTick returns when time.Now has advanced, which can take milliseconds on Windows.
func awaitTick() {
	for began := time.Now(); time.Since(began) == 0; {
		time.Sleep(time.Microsecond)
	}
}

// requireConfirming checks that the backend asks Redis whether the ticket is the holder, and trusts no grant until then.
func requireConfirming(t *testing.T, m *Backend, l *ticket, why string) {
	t.Helper()
	require.Equal(t, lock.Waiting, l.State(), why)
	for _, o := range m.Servers[0].WithdrawAll() {
		if o.kind == opAcquire && o.ticket == l {
			return
		}
	}
	t.Fatal(why + ": a grant was neither believed nor confirmed")
}

// All local waiters were skipped, and a late copy of a request has put the first one back. That waiter's place then
// says nothing about the others.
func TestRepeatedJoinDoesNotProveOtherWaitersAreQueued(t *testing.T) {
	m, first, _ := newVerified(t)
	second := addUnsent(m, first.line)
	first.line.unsent = nil
	second.status.MayHaveJoined()
	look := &op{kind: opAcquire, ticket: first, acquire: acquireRecheck}
	m.checkOtherWaiters(look, false)
	require.False(t, second.status.Acquiring(), "one look does for all, as a rule")

	first.status.SentAgain(true)
	first.line.slot.markUnverified() // as a new subscription does
	m.checkOtherWaiters(look, false)
	requireConfirming(t, m, second, "the place of the second")

	second.status.Answered()
	second.recordSeen(time.Now(), time.Hour)
	m.checkOtherWaiters(look, false)
	require.False(t, second.status.Acquiring(), "once is enough for one subscription")

	m.checkOtherWaiters(&op{kind: opAcquire, ticket: first, acquire: acquireJoin, repeated: true}, false)
	requireConfirming(t, m, second, "after any request that was sent twice")
}

// A waiter that rejoined on its own has another one checked, but not at every recheck (G11).
func TestWaiterThatRejoinedAloneHasTheOthersCheckedOnce(t *testing.T) {
	m, first, _ := newVerified(t)
	second := addUnsent(m, first.line)
	first.line.unsent = nil
	second.status.MayHaveJoined()
	first.status.PlaceLost()
	look := &op{kind: opAcquire, ticket: first, acquire: acquireRecheck}
	m.checkOtherWaiters(look, false)
	requireConfirming(t, m, second, "the place of the second")

	second.status.Answered()
	m.checkOtherWaiters(look, false)
	require.False(t, second.status.Acquiring())
}

func TestGrantIsTrustedAfterSuccessfulProbe(t *testing.T) {
	m, l, g := newVerified(t)
	m.onGrant(g, source{by: byMessage, shard: m.Servers[0]}, time.Now())
	require.Equal(t, lock.Held, l.State())
	require.EqualValues(t, 1, l.Token)
}

// A grant is confirmed after any sign that the keys may have moved to another server.
func TestGrantIsConfirmedAfterPossibleFailover(t *testing.T) {
	probe := func(m *Backend, l *ticket) *op {
		return &op{kind: opProbe, target: l.line.slot}
	}
	for what, happens := range map[string]func(m *Backend, l *ticket){
		"READONLY": func(m *Backend, l *ticket) {
			m.Servers[0].distrustIfMoved(probe(m, l), refusal("READONLY You can't write against a read only replica."))
		},
		"MASTERDOWN": func(m *Backend, l *ticket) {
			m.Servers[0].distrustIfMoved(probe(m, l), refusal("MASTERDOWN Link with MASTER is down"))
		},
		"MOVED": func(m *Backend, l *ticket) {
			m.Servers[0].distrustIfMoved(probe(m, l), refusal("MOVED 1 127.0.0.1:1"))
		},
		"a connection that failed": func(m *Backend, l *ticket) {
			m.Servers[0].distrustIfMoved(probe(m, l), errors.New("read: connection reset by peer"))
		},
		"a clock that cannot be the same": func(m *Backend, l *ticket) {
			now := time.Now()
			m.Servers[0].observe(now, now, time.Hour+5*time.Second)
		},
		"the server passed us over": func(m *Backend, l *ticket) {
			m.Mu.Unlock()
			m.Servers[0].events.onGrantChannel(l.line.slot.channel, "look another")
			m.Mu.Lock()
		},
	} {
		m, l, g := newVerified(t)
		happens(m, l)
		m.onGrant(g, source{by: byMessage, shard: m.Servers[0]}, time.Now())
		requireConfirming(t, m, l, what)
	}
}

type refusal string

func (r refusal) Error() string { return string(r) }
func (refusal) RedisError()     {}

// A failure that says nothing about the server leaves grants trusted.
func TestGrantIsStillTrustedAfterARefusal(t *testing.T) {
	m, l, g := newVerified(t)
	m.Servers[0].distrustIfMoved(&op{kind: opAcquire, ticket: l}, refusal("OOM command not allowed when used memory > 'maxmemory'."))
	m.onGrant(g, source{by: byMessage, shard: m.Servers[0]}, time.Now())
	require.Equal(t, lock.Held, l.State())
}

// The server that sees the subscription may not be the one by whose clock a waiter was last seen in the queue. The
// order of the two events is then unknown.
func TestGrantOlderThanAnotherServersClockIsConfirmed(t *testing.T) {
	m, l, g := newVerified(t)
	sl := l.line.slot
	sl.markUnverified()
	sl.health.verified = true
	l.asOf = g.Server + time.Hour // by the other server's clock
	m.onGrant(g, source{by: byMessage, shard: m.Servers[0]}, time.Now())
	requireConfirming(t, m, l, "the clock of another server")

	m, l, g = newVerified(t)
	l.line.slot.markUnverified()
	o := &op{
		kind: opRelease, ticket: m.orphan(lock.Orphan{Key: "key", Value: "another"}),
		Cmd: pipeline.NewCommand(),
	}
	o.Cmd.SetVal([]any{int64(3), "3600", "1", "7", int64(2), l.Value})
	m.onReleaseReply(o, nil, time.Now())
	requireConfirming(t, m, l, "handed over by the reply of another server")
	_ = g
}

// A grant may arrive before the reply to the join. It is trusted if the waiter began after the last server change.
func TestGrantBeforeJoinReplyIsConfirmedIfTheServerMayHaveChanged(t *testing.T) {
	m, l, g := newVerified(t)
	sl := l.line.slot
	sl.markUnverified()
	sl.health.verified, l.asOf, l.epoch = true, 0, 0
	l.Began = sl.health.mayHaveChangedAt.Add(-1)
	m.onGrant(g, source{by: byMessage, shard: m.Servers[0]}, time.Now())
	requireConfirming(t, m, l, "it may have joined the line of another server")

	m, l, g = newVerified(t)
	sl = l.line.slot
	sl.markUnverified()
	sl.health.verified, l.asOf, l.epoch = true, 0, 0
	l.Began = sl.health.mayHaveChangedAt.Add(1)
	m.onGrant(g, source{by: byMessage, shard: m.Servers[0]}, time.Now())
	require.Equal(t, lock.Held, l.State())
}

// Each reply to a probe has the expected effect on the subscription's health.
func TestProbeVerifiesOnlyASubscriptionThatTheMasterCounts(t *testing.T) {
	answer := func(m *Backend, sl *slot, sent time.Time, v any, err error) {
		o := &op{kind: opProbe, target: sl, Sent: sent, Cmd: pipeline.NewCommand()}
		o.Cmd.SetVal([]any{v, "3600", "0"})
		sl.health.probing = true
		m.Servers[0].Clock, m.Servers[0].ClockSince, sl.health.mayHaveChangedAt = clock.Server{}, time.Time{}, time.Time{}
		m.onProbeReply(o, m.Servers[0], err, sent)
	}
	renewed := func(m *Backend) bool { // or is about to be renewed
		return len(m.Mu.TakeDeferred()) > 0
	}
	m, l, _ := newVerified(t)
	e, sl := &m.Servers[0].events, l.line.slot
	over := unusedClient.Subscribe(t.Context())
	e.SetConn(over)
	t.Cleanup(func() { over.Close() })
	now := time.Now()

	e.slots[sl.channel], sl.ready = sl, false
	m.Mu.Unlock()
	require.NoError(t, e.Opened(sl.channel))
	m.Mu.Lock()
	sl.health.probing = true
	old := &op{kind: opProbe, target: sl, Sent: sl.readyAt.Add(-time.Nanosecond), Cmd: pipeline.NewCommand()}
	old.Cmd.SetVal([]any{int64(1), "3600", "0"})
	m.onProbeReply(old, m.Servers[0], nil, time.Now())
	require.False(t, sl.health.verified, "it was about the subscription before")
	require.True(t, sl.health.probing, "and is asked again")

	answer(m, sl, now, int64(1), nil)
	require.True(t, sl.health.verified)
	require.False(t, renewed(m))

	sl.markUnverified()
	answer(m, sl, now, nil, refusal("NOPERM"))
	require.False(t, sl.health.verified)
	require.True(t, e.needsProbe, "asked again with the next answer")
	e.probeAll(now)
	require.False(t, sl.health.probing, "but not with each")
	e.probeAll(now.Add(2 * time.Second))
	require.True(t, sl.health.probing)

	answer(m, sl, now, int64(-1), nil)
	require.False(t, sl.health.verified, "where it is forbidden to ask, grants are confirmed")
	require.Len(t, m.Mu.TakeDeferred(), 1, "and it is said")
	answer(m, sl, now, int64(-1), nil)
	require.Empty(t, m.Mu.TakeDeferred(), "once")

	answer(m, sl, now, int64(0), nil)
	require.True(t, renewed(m), "not heard: subscribed anew")
	require.Zero(t, sl.health.unseen-1)
	answer(m, sl, now, int64(0), nil)
	require.Len(t, m.Mu.TakeDeferred(), 2, "twice in a row: said aloud, too")
	l.line.ensureWait().recheckAt = time.Time{}
	m.recheckBy(l.line, now, time.Hour)
	require.WithinDuration(t, now.Add(noTTLRecheckInterval), l.line.ensureWait().recheckAt, 10*time.Millisecond, "and rechecked by the clock")
	e.probeAll(now.Add(2 * time.Second))
	require.False(t, sl.health.probing)
	e.probeAll(now.Add(probeInterval))
	require.True(t, sl.health.probing, "tried again now and then")
	answer(m, sl, now.Add(probeInterval), int64(1), nil)
	require.True(t, sl.health.verified)
	require.Zero(t, sl.health.unseen)
}

// A probe that a cluster has redirected says nothing about the server that has the subscription.
func TestRedirectedProbeIsIgnored(t *testing.T) {
	m, l, _ := newVerified(t)
	sl := l.line.slot
	sl.markUnverified()
	o := &op{
		kind: opProbe, target: sl, follow: true,
		Sent: time.Now(), Cmd: pipeline.NewCommand(),
	}
	o.Cmd.SetVal([]any{int64(0), "3600", "0"})
	m.onProbeReply(o, m.Servers[0], nil, time.Now())
	require.False(t, sl.health.verified)
	require.Zero(t, sl.health.unseen)
}

// A silent subscription is probed while somebody waits.
func TestSubscriptionIsProbedWhileSomebodyWaits(t *testing.T) {
	m, l, g := newVerified(t)
	e, sl := &m.Servers[0].events, l.line.slot
	now := time.Now()
	e.probeAll(now.Add(probeInterval - time.Second))
	require.False(t, sl.health.probing)
	e.probeAll(now.Add(probeInterval))
	require.True(t, sl.health.probing)

	sl.health.probing = false
	m.onGrant(g, source{by: byMessage, shard: m.Servers[0]}, now.Add(probeInterval)) // a subscription that is never silent
	require.True(t, sl.health.probing)

	sl.health.probing = false
	l.line.Remove(l.Lease)
	e.probeAll(now.Add(2 * probeInterval))
	require.False(t, sl.health.probing, "nobody waits")
}

var _ redis.Error = refusal("")

// A reply that was in flight during a server change may come from the previous server. It does not show that the
// subscription is seen, what the clock reads, or when a waiter was in the queue.
func TestRepliesFromBeforePossibleFailoverAreIgnored(t *testing.T) {
	m, l, g := newVerified(t)
	s, sl := m.Servers[0], l.line.slot
	before := time.Now()
	awaitTick()
	s.markUnverified()

	o := &op{kind: opProbe, target: sl, Sent: before, Cmd: pipeline.NewCommand()}
	o.Cmd.SetVal([]any{int64(1), "3600", "0"})
	sl.health.probing = true
	m.onProbeReply(o, s, nil, time.Now())
	require.False(t, sl.health.verified)
	require.True(t, sl.health.probing, "it is asked anew")
	require.False(t, s.Clock.Known())

	l.recordSeen(before, time.Hour)
	require.False(t, l.seenOnCurrentServer(sl))
	m.onGrant(g, source{by: byMessage, shard: s}, time.Now())
	requireConfirming(t, m, l, "an answer from before the doubt")
}

// Grants are dated by the clock of the server that confirms the subscription. If another server's clock was known,
// grants must be confirmed again.
func TestProbeWithDifferentClockDistrustsGrants(t *testing.T) {
	m, l, g := newVerified(t)
	s, sl := m.Servers[0], l.line.slot
	o := &op{kind: opProbe, target: sl, Sent: time.Now(), Cmd: pipeline.NewCommand()}
	o.Cmd.SetVal([]any{int64(1), "3605", "0"}) // 5 s ahead
	awaitTick()
	m.onProbeReply(o, s, nil, time.Now())
	require.False(t, sl.health.verified)
	require.True(t, sl.health.probing)
	m.onGrant(g, source{by: byMessage, shard: s}, time.Now())
	requireConfirming(t, m, l, "a clock that is not the known one")
}

// A recheck that races with the grant finds the waiter's own value in the key, and mistakes a chosen value for another
// holder's. When the grant arrives, the waiter asks again.
func TestGrantOfChosenValueIsConfirmedIfARecheckOvertookIt(t *testing.T) {
	for name, arrives := range map[string]func(m *Backend, l *ticket, g protocol.Grant){
		"by message": func(m *Backend, l *ticket, g protocol.Grant) {
			m.onGrant(g, source{by: byMessage, shard: m.Servers[0]}, time.Now())
		},
		"by an own release": func(m *Backend, l *ticket, g protocol.Grant) {
			o := &op{
				kind: opRelease, ticket: m.orphan(lock.Orphan{Key: "key", Value: "another"}),
				Cmd: pipeline.NewCommand(),
			}
			o.Cmd.SetVal([]any{int64(3), "3600", "1000", "7", int64(2), l.Value})
			m.onReleaseReply(o, nil, time.Now())
		},
	} {
		t.Run(name, func(t *testing.T) {
			m, l, g := newVerified(t)
			l.asOf = g.Server + time.Second // the time of the recheck
			arrives(m, l, g)
			require.Equal(t, lock.Waiting, l.State(), "a random value has been lost in between")
			require.Empty(t, m.Servers[0].WithdrawAll())

			m, l, g = newVerified(t)
			l.Options = &lock.LockOptions{Value: l.Value}
			l.asOf = g.Server + time.Second
			arrives(m, l, g)
			require.True(t, l.mayOwn())
			requireConfirming(t, m, l, "a chosen value")

			m, l, g = newVerified(t)
			l.Options = &lock.LockOptions{Value: l.Value}
			l.asOf = g.Server + l.TTL
			arrives(m, l, g)
			require.False(t, l.mayOwn(), "that lease is over")
			require.Empty(t, m.Servers[0].WithdrawAll())
		})
	}
}

// The key is lost while its grant is in flight, and one of the holder's requests finds the key with another owner.
// Whichever arrives first, the holder stops believing that it has the lock.
func TestLockIsLostOnlyIfTheKeyWasSeenLostAfterTheGrant(t *testing.T) {
	for after, state := range map[time.Duration]lock.State{-time.Millisecond: lock.Held, time.Millisecond: lock.Lost} {
		for _, free := range []bool{false, true} {
			m, l, g := newVerified(t)
			m.onGrant(g, source{by: byMessage, shard: m.Servers[0]}, time.Now())
			require.Equal(t, lock.Held, l.State())
			m.Servers[0].WithdrawAll()
			began := m.Servers[0].Clock.Local(time.Hour) // derived from the known clock, or the reply would seem to be another server's
			o := &op{
				kind: opAcquire, ticket: l, acquire: acquireJoin,
				Sent: began, Cmd: pipeline.NewCommand(),
			}
			at := (g.Server + after).Microseconds()
			reply := []any{int64(0), fmt.Sprint(at / 1e6), fmt.Sprint(at % 1e6), int64(1000), "another", "", fmt.Sprint(at), int64(1), "1000"}
			if free { // the request has taken the key
				reply = []any{int64(1), reply[1], reply[2], int64(7), int64(1000), int64(1)}
			}
			o.Cmd.SetVal(reply)
			m.onAcquireReply(o, m.Servers[0], nil, began.Add(5*time.Millisecond))
			require.Equal(t, state, l.State(), "seen %v after the grant", after)
			sent := m.Servers[0].WithdrawAll()
			require.Equal(t, state == lock.Lost, len(sent) == 1 && sent[0].kind == opRelease, "what it has left behind")
		}
	}
}

// The reply that made a waiter the holder may come from the previous server. Its time cannot be compared with another
// server's, and a reply that is older than what is known says nothing either.
func TestGrantUsesCurrentMastersClock(t *testing.T) {
	m, l, g := newVerified(t)
	sl, before := l.line.slot, time.Now()
	sl.health.mayHaveChangedAt = before.Add(1)
	m.hold(l, 1, before.Add(l.TTL), before)
	l.recordGrantTime(before, g.Server)
	require.Zero(t, l.asOf)

	awaitTick()
	m.onGrant(g, source{by: byMessage, shard: m.Servers[0]}, time.Now())
	l.recordGrantTime(time.Now(), g.Server)
	l.recordGrantTime(time.Now(), g.Server-time.Millisecond)
	require.Equal(t, g.Server, l.asOf)
}

// After a failover, the next connection may lead to a server with another clock.
func TestServerClockIsResetOnReconnect(t *testing.T) {
	m, l := newOfflineBackend(t, "key")
	m.Mu.Lock()
	defer m.Mu.Unlock()
	now := time.Now()
	s, sl := m.Servers[0], l.line.slot
	s.events.slots[sl.channel] = sl
	s.Clock.Observe(now, now, time.Hour)
	l.asOf, l.epoch = time.Hour, sl.health.epoch
	s.events.Interrupted(errors.New("cut"), true)
	require.False(t, s.Clock.Known())
	require.False(t, sl.ready)

	m.Mu.Unlock()
	require.NoError(t, s.events.Opened(sl.channel))
	m.Mu.Lock()
	require.True(t, sl.ready)
	require.False(t, l.seenOnCurrentServer(sl), "compared with the old clock")
}
