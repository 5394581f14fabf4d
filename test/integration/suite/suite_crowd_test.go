package suite

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// G1: programs that use SET NX PX and an owner-checked delete exclude the library's
// locks, and are excluded by them.
func suiteForeignLockers(t *testing.T, on *site) {
	key, managers := on.key(t, "key"), on.managers(t, 2)
	patient, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var shared harness.Room
	done := make(chan struct{}) // the library's callers are
	visits := 0                 // of the others

	l := harness.Acquire(t, managers[0], key, time.Minute)
	ok, err := on.tryForeign(key, "foreign", time.Hour)
	require.NoError(t, err)
	require.False(t, ok)
	value := l.Value()
	require.Equal(t, value, on.owner(t, key))
	require.NoError(t, l.Unlock())
	require.Empty(t, on.owner(t, key))
	// A quorum's Unlock does not wait for a slow node if the others, one that is down among them, are a free majority (G13).
	harness.Eventually(t, "no node has the lock", func() bool { return !on.anyHas(t, key, value) })

	ok, err = on.tryForeign(key, "foreign", time.Hour)
	require.NoError(t, err)
	require.True(t, ok)
	_, err = managers[0].TryLock(ctx, key, time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	require.Equal(t, "foreign", on.owner(t, key))

	var foreign, own sync.WaitGroup
	for i := range 3 {
		foreign.Go(func() {
			value := fmt.Sprint("foreign", i)
			for rounds := 0; ; rounds++ {
				got, err := on.tryForeign(key, value, time.Minute)
				if err != nil {
					t.Error(err)
					return
				}
				if got {
					shared.Enter(t, 0, false)
					visits++ // guarded by the lock too
					shared.Leave()
					if held, err := on.releaseForeign(key, value); err != nil || !held {
						t.Errorf("a foreign lock was lost: %v", err)
					}
				}
				select {
				case <-done:
					return
				case <-time.After(time.Duration(rounds%7) * time.Millisecond):
				}
			}
		})
	}
	for _, m := range managers {
		for range 4 {
			own.Go(func() {
				for range 10 {
					l := m.Lock(patient, key, time.Minute)
					if r := l.Wait(); r.Err != nil {
						t.Error(r.Err)
						return
					}
					shared.Enter(t, 0, false)
					shared.Leave()
					if err := l.Unlock(); err != nil {
						t.Error(err)
					}
				}
			})
		}
	}
	held, err := on.releaseForeign(key, "foreign")
	harness.Finish(t, &own)
	close(done)
	harness.Finish(t, &foreign)
	require.NoError(t, err)
	require.True(t, held, "a foreign lock was lost")
	require.Equal(t, 80, shared.Visits-visits)
}

// Managers that come to a free key at the same moment get it one after another,
// and none keeps part of it from the others while it waits.
func suiteAllAtOnce(t *testing.T, on *site) {
	managers := on.managers(t, 3)
	for i := range 50 {
		patient, cancel := context.WithTimeout(ctx, harness.Patience)
		key := on.key(t, fmt.Sprint("key", i))
		var guarded harness.Room
		var wg sync.WaitGroup
		for _, m := range managers {
			wg.Go(func() {
				l := m.Lock(patient, key, time.Minute)
				if r := l.Wait(); r.Err != nil {
					t.Error(r.Err)
					return
				}
				guarded.Enter(t, l.Token(), on.tokens)
				guarded.Leave()
				if err := l.Unlock(); err != nil {
					t.Error(err)
				}
			})
		}
		harness.Finish(t, &wg)
		cancel()
		require.Equal(t, len(managers), guarded.Visits)
	}
}

// Many goroutines of several managers on many keys, in every slot.
func suiteStress(t *testing.T, on *site) {
	const goroutines, keys = 64, 32
	rounds := harness.Rounds(20)
	managers := on.managers(t, 3)
	patient, cancel := context.WithTimeout(ctx, 5*harness.Patience)
	defer cancel()
	var rooms [keys]harness.Room
	var names [keys]string
	for i := range names {
		names[i] = on.key(t, fmt.Sprint("key", i))
	}
	var wg sync.WaitGroup
	for g := range goroutines {
		wg.Go(func() {
			for i := 0; i < rounds; i++ {
				k := (g*7 + i*5) % keys
				m := managers[g%len(managers)]
				before, ran := harness.Standstills.Load(), false
				err := m.Do(patient, names[k], time.Minute, func(ctx context.Context) error {
					ran = true
					l := redislock.FromContext(ctx)
					rooms[k].Enter(t, l.Token(), on.tokens)
					defer rooms[k].Leave()
					return l.Err()
				})
				if !ran && harness.Excused(err, before) {
					i--
					continue
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	harness.Finish(t, &wg)
	visits := 0
	for i := range rooms {
		visits += rooms[i].Visits
	}
	require.Equal(t, goroutines*rounds, visits)
}

// A thousand locks that nobody contends for are all held at the same time. They are not
// all asked for at once, since of a quorum on a slow machine nobody might be answered in
// time.
func suiteThousandLocks(t *testing.T, on *site) {
	n, m := harness.Rounds(1000), on.manager(t)
	names, locks := make([]string, n), make([]*redislock.Lock, n)
	for i := range n {
		names[i] = on.key(t, fmt.Sprint("key", i))
	}
	var wg sync.WaitGroup
	const atOnce = 50
	for first := range atOnce {
		wg.Go(func() {
			for i := first; i < n; i += atOnce {
				before := harness.Standstills.Load()
				locks[i] = m.Lock(ctx, names[i], 5*time.Minute)
				r := locks[i].Wait()
				if harness.Excused(r.Err, before) {
					i -= atOnce
				} else if r.Err != nil {
					t.Error(r.Err)
				}
			}
		})
	}
	harness.Finish(t, &wg)
	for i, l := range locks {
		require.NoError(t, l.Err())
		require.Equal(t, l.Value(), on.owner(t, names[i]))
	}
	for first := range atOnce {
		wg.Go(func() {
			for i := first; i < n; i += atOnce {
				if err := locks[i].Unlock(); err != nil {
					t.Error(err)
				}
			}
		})
	}
	harness.Finish(t, &wg)
}
