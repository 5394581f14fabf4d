package remedies

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// A storage runs an access of a lock's holder, or refuses it.
type storage func(l *redislock.Lock, access func()) error

func unfenced() storage {
	return func(_ *redislock.Lock, access func()) error { access(); return nil }
}

func fenced() storage {
	var guard fence.Guard
	return func(l *redislock.Lock, access func()) error {
		return guard.Do(ctx, l.Key(), l.Token(), func() error { access(); return nil })
	}
}

// lostUpdate has both programs add one to a number. The holder loses its lock between its read and its write.
func lostUpdate(start topology, lose func(*testing.T, *site, *redislock.Lock), open func() storage) stage {
	return func(t *testing.T) bool {
		s, store := start(t, setup{}), open()
		var number, read, added int
		first := take(t, s.holder, key, short)
		require.NoError(t, store(first, func() { read = number }))
		s.cutOffHolder()
		lose(t, s, first)
		require.NoError(t, store(take(t, s.rival, key, ttl), func() { number++; added++ }))
		if err := store(first, func() { number = read + 1; added++ }); err != nil {
			require.ErrorIs(t, err, fence.ErrStale)
		}
		return number != added
	}
}

// paused imitates a pause: the holder does nothing until its lease is over.
func paused(t *testing.T, _ *site, l *redislock.Lock)  { harness.AwaitDone(t, l) }
func deleted(t *testing.T, s *site, _ *redislock.Lock) { do(t, s.master, "del", key) }
func flushed(t *testing.T, s *site, _ *redislock.Lock) { do(t, s.master, "flushall") }

// outranked has an old master grant a key after the new one did. It reports whether the storage still refuses the
// rightful holder after the partition has healed, and that holder has reacted to ErrStale.
func outranked(react func(*testing.T, *site, *redislock.Lock) *redislock.Lock) stage {
	return func(t *testing.T) bool {
		s, store := sentinel(t, setup{}), fenced()
		s.isolate(true)
		s.awaitPromotion(t)
		rightful := take(t, s.rival, key, ttl, renewed)
		time.Sleep(100 * time.Millisecond) // tokens follow the clock only to within 10 ms
		require.NoError(t, store(take(t, s.holder, key, ttl), func() {}))
		require.ErrorIs(t, store(rightful, func() {}), fence.ErrStale)
		s.isolate(false)
		s.untilDemoted(t, func() {})
		return store(react(t, s, rightful), func() {}) != nil
	}
}

func renew(t *testing.T, _ *site, l *redislock.Lock) *redislock.Lock {
	require.NoError(t, l.Extend(ctx, ttl))
	return l
}

func acquireAgain(t *testing.T, s *site, l *redislock.Lock) *redislock.Lock {
	require.NoError(t, l.Unlock())
	return take(t, s.rival, key, ttl)
}

// readLockReturns promotes a replica that has a read lock, but not the writer that followed. It reports whether the
// storage refuses a new reader.
func readLockReturns(permissions ...string) stage {
	return func(t *testing.T) bool {
		master := redistest.Start(t, "--repl-diskless-sync-delay", "0")
		replica := harness.StartReplica(t, master)
		rules := slices.Concat(harness.ACLRules, permissions)
		before := newManager(t, harness.ACLClient(t, master, rules), redislock.WithPrefix("app:"))
		after := newManager(t, harness.ACLClient(t, replica, rules), redislock.WithPrefix("app:"))
		reader := harness.AcquireRead(t, before, key, time.Minute)
		require.NoError(t, harness.WaitForReplicas(master.Client(nil), 1))
		require.NoError(t, replica.Client(nil).Do(ctx, "replicaof", "no", "one").Err())
		require.NoError(t, reader.Unlock())
		store := fenced()
		require.NoError(t, store(take(t, before, key, time.Minute), func() {}))
		master.Kill()
		time.Sleep(100 * time.Millisecond) // a failover takes longer
		return store(harness.AcquireRead(t, after, key, time.Minute), func() {}) != nil
	}
}
