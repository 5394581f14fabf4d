package lock

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Each waiter's timer asks for the only wait of its work, and so does each search that passes by. The answer must not take a
// look at the calls of Once that wait for a parallel load.
func TestCallsThatAwaitALoadAreSetAside(t *testing.T) {
	const crowd = 1000
	for name, keys := range map[string]int{"one key": 1, "many keys": crowd} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newFakeBackend(t)
				p.Mu.DisableChecks()
				start := func(ctx context.Context, call, key string) *Lock {
					l := new(Lock)
					p.Start(ctx, l, call, key, time.Hour, nil)
					return l
				}
				hold := func(l *Lock) *Lock {
					p.runLocked(func() { l.Hold(1, time.Now().Add(time.Hour), time.Now()) })
					return l
				}
				job := hold(start(context.Background(), CallDo, "job"))
				ctx, cancel := job.Context(context.Background(), nil)
				defer cancel()
				var loads, waiters []*Lock
				for i := range keys {
					loads = append(loads, hold(start(ctx, CallOnce, strconv.Itoa(i))))
				}
				for i := range crowd {
					waiters = append(waiters, start(ctx, CallOnce, strconv.Itoa(i%keys)))
				}
				other := start(ctx, CallDo, "other")
				all := []*waits{job.extra.nested, &job.session.others.waiting}

				p.runLocked(func() {
					require.True(t, job.blockedOn() == other)
					require.Zero(t, testing.AllocsPerRun(1, func() { waiters[0].blockedOn() }))
					for _, w := range all {
						require.Equal(t, 1, len(w.plain)+len(w.counted))
					}

					for _, l := range append(waiters[1:], other) {
						l.Abandon(context.Canceled)
					}
					require.True(t, job.blockedOn() == nil)
					for _, l := range loads {
						l.End()
					}
					require.True(t, job.blockedOn() == waiters[0], "without a load, the call counts")
					waiters[0].Abandon(context.Canceled)
					for _, w := range all {
						require.Zero(t, w.total+len(w.plain)+len(w.onces)+len(w.counted))
					}
				})
			})
		})
	}
}

// The advice for one wait, in an error or in the log, must not take a look at all locks of its session.
func TestAdviceExaminesFewLocks(t *testing.T) {
	s := new(session)
	for i := range 10 * maxExamined {
		l := &Lock{Key: strconv.Itoa(i), state: Held, session: s}
		s.add(l)
		s.granted(l)
	}
	examined := slices.Collect(s.someLocks("7"))
	require.LessOrEqual(t, len(examined), maxExamined)
	require.Equal(t, "7", examined[0].Key)
}

// A renewal must not compare each reader of a session with all the others.
func TestRenewalOfAReaderLooksAtItsSessionOnlyIfItMust(t *testing.T) {
	table, s, g := new(Table), new(session), &Group{Lease: new(Lease)}
	reader := func(maxHold time.Duration) *Lease {
		l := &Lock{table: table, state: Held, renews: true, Options: &LockOptions{MaxHold: maxHold}, session: s}
		l.caller = l
		g.Add(&l.Lease)
		s.add(l)
		s.granted(l)
		return &l.Lease
	}
	short, long := reader(time.Minute), reader(time.Hour)
	require.Equal(t, short.renewedUntil(), g.renewalEnd(short, short.renewedUntil()-time.Second))
	require.Equal(t, long.renewedUntil(), g.renewalEnd(short, short.renewedUntil()+time.Second))
}
