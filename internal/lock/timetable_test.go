package lock

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/base"
)

// Leases are added, removed and postponed at random. Each is handled exactly at its deadline, unless it was removed.
func TestTimetableHandlesEachLeaseAtItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu base.Monitor
		var tt, other timetable
		random, began := rand.New(rand.NewPCG(1, 2)), time.Now()
		later := func() time.Duration { return time.Since(began) + time.Duration(random.IntN(5000))*time.Millisecond }
		want := make(map[*Lease]time.Duration)
		tt.heap.init(deadlineHeap, &mu, began, func() {
			tt.handleDue(time.Since(began), 2, func(due *Lease) {
				assert.Equal(t, want[due], time.Since(began))
				if random.IntN(4) == 0 {
					want[due] = later()
					tt.postpone(due, want[due])
					return
				}
				tt.remove(due)
				delete(want, due)
			})
		})
		other.heap.push(new(Lease), 0)

		var all []*Lease
		for range 10 {
			mu.Lock()
			for range random.IntN(2 * maxChunk) {
				added := new(Lease)
				all, want[added] = append(all, added), later()
				tt.add(added, want[added], time.Since(began))
				other.remove(added)
				if random.IntN(3) == 0 {
					removed := all[random.IntN(len(all))] // the lease may have been handled already
					tt.remove(removed)
					delete(want, removed)
				}
			}
			listed := make(map[*Lease]time.Duration)
			for _, each := range slices.Collect(tt.all) {
				listed[each] = each.deadline
			}
			assert.True(t, maps.Equal(want, listed), "it has other leases than were left in it")
			assert.Equal(t, len(want), tt.count())
			mu.Unlock()
			time.Sleep(time.Second)
		}
		time.Sleep(time.Hour)
		mu.Lock()
		defer mu.Unlock()
		require.Empty(t, want, "never served")
		require.Equal(t, 1, other.count(), "a lease of another timetable is left alone")
	})
}
