package lock

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/errs"
)

// Locks are acquired and ended in random order, while their number twice rises above maxHoldsWithoutIndex and falls to zero.
func TestHeldOnFindsExactlyTheHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, random := newFakeBackend(t), rand.New(rand.NewPCG(1, 2))
		anyKey := func() string { return strconv.Itoa(random.IntN(maxHoldsWithoutIndex)) }
		var held []*Lock
		for _, goal := range []int{4 * maxHoldsWithoutIndex, 0, 4 * maxHoldsWithoutIndex, 0} {
			for len(held) != goal {
				if rises := len(held) < goal; len(held) == 0 || rises == (random.IntN(3) > 0) {
					l := startLock(p.Table, anyKey(), time.Hour)
					p.runLocked(func() { l.Hold(1, time.Now().Add(time.Hour), time.Now()) })
					held = append(held, l)
				} else {
					at := random.IntN(len(held))
					if at%2 == 0 {
						p.runLocked(held[at].End)
					} else {
						p.runLocked(func() { held[at].Lose(errs.ErrTakenAway) })
					}
					held = slices.Delete(held, at, at+1)
					require.Equal(t, len(held) <= maxHoldsWithoutIndex, p.heldLeases.byKey == nil, "whether the index is dropped")
				}
				key := anyKey()
				var want, got []uint64
				for _, l := range held {
					if l.Key == key {
						want = append(want, l.Seq)
					}
				}
				indexed := 0
				p.runLocked(func() {
					for each := range p.HeldOn(key) {
						got = append(got, each.Seq)
					}
					for _, list := range p.heldLeases.byKey {
						indexed += max(1, len(list)) // an empty list counts as a leak
					}
				})
				require.ElementsMatch(t, want, got)
				require.Equal(t, len(held), indexed, "no lock that has ended is kept in memory")
			}
		}
	})
}
