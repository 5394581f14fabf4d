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

// severalKeys returns the names of n keys, in order, which in a cluster are in several slots.
func (on *site) severalKeys(t *testing.T, n int) (names []string) {
	for i := range n {
		names = append(names, on.key(t, fmt.Sprint("key", i)))
	}
	return names
}

func suiteSeveralKeys(t *testing.T, on *site) {
	m, names := on.manager(t), on.severalKeys(t, 5)
	for range 2 {
		l := harness.AcquireAll(t, m, append(names, names[0]), time.Minute)
		tokens := l.Tokens()
		require.Len(t, tokens, len(names))
		for _, name := range names {
			require.NotEmpty(t, on.owner(t, name))
			require.Greater(t, on.left(t, name), 30*time.Second)
			require.Equal(t, on.tokens, tokens[on.prefix+name] > 0)
		}
		require.Greater(t, time.Until(l.ValidUntil()), 30*time.Second)
		require.NoError(t, l.Extend(ctx, time.Hour))
		require.Greater(t, time.Until(l.ValidUntil()), 50*time.Minute)
		require.NoError(t, l.Err())
		require.NoError(t, l.Unlock())
		for _, name := range names {
			require.Empty(t, on.owner(t, name))
		}
		require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
	}
}

// Who waits for a key holds those before it, for longer than their TTL, and none after it.
func suiteSeveralKeysAreWaitedFor(t *testing.T, on *site) {
	m, other, names := on.manager(t), on.manager(t), on.severalKeys(t, 3)
	const ttl = 2 * time.Second
	holder := harness.Acquire(t, other, names[1], time.Minute)
	l := m.LockAll(ctx, names, ttl)
	harness.Eventually(t, "the first key is held", func() bool { return on.owner(t, names[0]) != "" })
	on.awaitWaiting(t, names[1], 1)
	last := harness.Acquire(t, other, names[2], time.Minute) // another waits for it in vain if l has kept it
	time.Sleep(ttl * 3 / 2)
	require.NotEmpty(t, on.owner(t, names[0]), "it was not renewed")
	require.False(t, harness.IsClosed(l.Settled()))
	require.NoError(t, last.Unlock())
	require.NoError(t, holder.Unlock())
	require.NoError(t, harness.Soon(t, l).Err)
	_ = l.Unlock() // the lease may be over on a machine that is busy

	holder = harness.Acquire(t, other, names[1], time.Minute)
	short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, harness.Soon(t, m.LockAll(short, names, time.Minute)).Err, context.DeadlineExceeded)
	harness.Serve(t, other.Lock(ctx, names[0], time.Minute))
	require.NoError(t, holder.Unlock())
}

// Who yields waits for a key without those before it, and gives that key up again to wait for one of them.
func suiteEarlierKeysAreYielded(t *testing.T, on *site) {
	m, other, names := on.manager(t), on.manager(t), on.severalKeys(t, 2)
	second := harness.Acquire(t, other, names[1], time.Minute)
	l := m.LockAll(ctx, names, time.Minute, redislock.WithYield())
	harness.Eventually(t, "the first key was yielded", func() bool { return m.Stats().Released > 0 })
	first := harness.Acquire(t, other, names[0], time.Minute)
	require.NoError(t, second.Unlock())
	harness.Eventually(t, "the second key was given up", func() bool { return m.Stats().Released > 1 })
	harness.Serve(t, other.Lock(ctx, names[1], time.Minute))
	require.False(t, harness.IsClosed(l.Settled()))
	require.NoError(t, first.Unlock())
	harness.Serve(t, l)
}

func suiteOneOfSeveralKeysIsDeleted(t *testing.T, on *site) {
	m, names := on.manager(t), on.severalKeys(t, 3)
	l := harness.AcquireAll(t, m, names, 3*time.Second, redislock.WithAutoRenew(time.Hour))
	on.remove(t, names[1])
	harness.AwaitDone(t, l)
	harness.RequireLost(t, l)
	for _, name := range names {
		require.Empty(t, on.owner(t, name))
	}
}

// G16: sixty callers of three managers want two of six keys each, named in either order. Nobody waits
// for ever, each key has one holder at a time, and every caller is served each time. Half of the callers yield.
func suiteCrowdWantsTwoKeysEach(t *testing.T, on *site) {
	const keys = 6
	callers, rounds := harness.Rounds(60), 2
	managers, names := on.managers(t, 3), on.severalKeys(t, keys)
	var rooms [keys]harness.Room
	var wg sync.WaitGroup
	for c := range callers {
		var opts []redislock.LockOption
		if c/keys%2 == 0 {
			opts = append(opts, redislock.WithYield())
		}
		wg.Go(func() {
			for i := 0; i < rounds; i++ {
				first := (c + i) % keys
				second := (first + 1 + (c/keys+i)%(keys-1)) % keys
				before, ran := harness.Standstills.Load(), false
				err := managers[c%len(managers)].DoAll(ctx, []string{names[first], names[second]}, time.Minute, func(ctx context.Context) error {
					ran = true
					l := redislock.FromContext(ctx)
					for _, k := range []int{first, second} {
						rooms[k].Enter(t, l.Tokens()[on.prefix+names[k]], on.tokens)
						defer rooms[k].Leave()
					}
					return l.Err()
				}, opts...)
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
	require.Equal(t, callers*rounds*2, visits)
}
