//go:build invariants

package lock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestViolatedInvariantsPanic(t *testing.T) {
	hold := func(l *Lock) { l.Hold(1, time.Now().Add(time.Hour), time.Now()) }
	for invariant, violate := range map[string]func(l *Lock){
		"a lease does not move from waiting to lost": func(l *Lock) {
			l.Lose(nil)
		},
		"a lease does not move from held to held": func(l *Lock) {
			hold(l)
			hold(l)
		},
		"heldLeases has the lease of every held lock": func(l *Lock) {
			hold(l)
			l.endHold()
		},
		"a held lease's deadline is no later than its loss": func(l *Lock) {
			hold(l)
			l.ValidUntil = time.Now()
		},
		"a member waits or holds": func(l *Lock) {
			hold(l)
			l.Group = &Group{Lease: &l.Lease}
			l.Group.Add(&Lease{state: Gone})
		},
		"a line knows its length": func(l *Lock) {
			l.Line.Key, l.Line.Length = l.Key, 2
			l.Line.CheckInvariants()
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newFakeBackend(t)
			l := startLock(p.Table, "key", time.Hour)
			p.Mu.Lock()
			require.PanicsWithValue(t, "redislock: invariant violated: "+invariant, func() {
				violate(l)
				p.Mu.UnlockAndRun()
			})
		})
	}
}
