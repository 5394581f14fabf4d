//go:build invariants

package queue

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestViolatedInvariantsPanic(t *testing.T) {
	for invariant, violate := range map[string]func(be *Backend, waiter *ticket){
		"a line with waiters will be woken": func(_ *Backend, waiter *ticket) { waiter.line.waitState.recheckAt = time.Time{} },
		"no join overtakes an unsent waiter": func(be *Backend, waiter *ticket) {
			ln := waiter.line
			later := addUnsent(be, ln)
			delete(be.tickets, waiter.Seq)
			ln.unsent, be.tickets[later.Seq] = waiter, later
		},
		"a line with waiters is in its slot": func(_ *Backend, waiter *ticket) { clear(waiter.line.slot.lines) },
		"a local handover's tokens increase": func(be *Backend, waiter *ticket) {
			now := time.Now()
			be.hold(waiter, 5, now.Add(waiter.TTL), now)
			h := &localHandover{holder: waiter, token: 5, tokens: []int64{7, 6}}
			h.BeginLocalHandover(waiter.Lease, h)
			be.localHandovers[&h.Group] = true
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			be, waiter := newOfflineBackend(t, "key")
			be.Mu.Lock()
			defer be.Mu.Unlock()
			be.recheckBy(waiter.line, time.Now(), time.Minute)
			require.NotPanics(t, be.checkInvariants)
			violate(be, waiter)
			require.PanicsWithValue(t, "redislock: invariant violated: "+invariant, be.checkInvariants)
		})
	}
}
