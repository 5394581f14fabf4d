package suite

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

func suiteInspect(t *testing.T, on *site) {
	key, foreign := on.key(t, "key"), on.key(t, "foreign")
	alice, bob := on.manager(t, redislock.WithOwner("alice")), on.manager(t, redislock.WithOwner("bob"))
	look := func(key string) redislock.Info {
		info, err := bob.Inspect(ctx, key)
		require.NoError(t, err)
		require.Equal(t, on.prefix+key, info.Key)
		require.WithinDuration(t, time.Now(), info.At, harness.Patience)
		return info
	}
	info := look(key)
	require.Equal(t, redislock.Info{Key: on.prefix + key, Free: true, At: info.At}, info)

	l := harness.Acquire(t, alice, key, time.Minute, redislock.WithNote(map[string]string{"job": "42"}))
	harness.Eventually(t, "it is known who she is, and why", func() bool {
		info = look(key) // in a quorum, the next look may hear nodes that the note has yet to reach
		holder := info.Holders[0]
		return holder.Note != nil && holder.Host != "" // the note and the directory entry are written apart
	})
	require.False(t, info.Free)
	require.Equal(t, redislock.Exclusive, info.Mode)
	require.Len(t, info.Holders, 1)
	holder := info.Holders[0]
	require.Equal(t, ownvalue.ID(l.Value()), holder.ID)
	require.Equal(t, "alice", holder.Owner)
	require.NotEmpty(t, holder.Host)
	require.Positive(t, holder.PID)
	require.Greater(t, holder.Left, 30*time.Second)
	require.LessOrEqual(t, holder.Left, time.Minute)
	require.Equal(t, map[string]string{"job": "42"}, holder.Note)
	require.Equal(t, l.Token(), holder.Token)
	require.WithinDuration(t, info.At, holder.Since, harness.Patience)
	require.False(t, holder.Foreign)
	require.NotContains(t, fmt.Sprintf("%+v", info), l.Value())

	next := bob.Lock(ctx, key, time.Minute)
	on.awaitWaiting(t, key, 1)
	if on.globalOrder {
		harness.Eventually(t, "all know who waits", func() bool {
			info, err := alice.Inspect(ctx, key)
			require.NoError(t, err)
			require.Len(t, info.Queue, 1)
			require.Equal(t, 1, info.QueueLen)
			require.Equal(t, ownvalue.ID(next.Value()), info.Queue[0].ID)
			return info.Queue[0].Owner == "bob"
		})
	}
	require.NoError(t, l.Unlock())
	require.NoError(t, harness.Soon(t, next).Err)
	holder = look(key).Holders[0]
	require.Equal(t, ownvalue.ID(next.Value()), holder.ID)
	require.Empty(t, holder.Note, "it is the note of the holder before")
	require.NoError(t, next.Unlock())

	on.occupy(t, foreign, time.Minute)
	holder = look(foreign).Holders[0]
	require.True(t, holder.Foreign)
	require.Empty(t, holder.Owner)
	require.Greater(t, holder.Left, 30*time.Second)
	on.remove(t, foreign)
}

// Whoever does not get a key is told who has it, and errors are what they were otherwise.
func suiteHeldError(t *testing.T, on *site) {
	key := on.key(t, "key")
	alice, bob, carol := on.manager(t, redislock.WithOwner("alice")), on.manager(t, redislock.WithOwner("bob")), on.manager(t, redislock.WithOwner("carol"))
	holder := harness.Acquire(t, alice, key, time.Minute)
	awaitListed := func(m *redislock.LockManager) {
		harness.Eventually(t, "the directory has the manager", func() bool {
			for _, node := range on.nodes {
				if node.Exists(ctx, protocol.ManagerOf(inside.Of(m).ID())).Val() == 0 {
					return false
				}
			}
			return true
		})
	}
	awaitListed(alice)
	requireHeldBy := func(holder *redislock.Lock, owner string, err error) *redislock.HeldError {
		t.Helper()
		var held *redislock.HeldError
		require.ErrorAs(t, err, &held)
		require.Equal(t, on.prefix+key, held.Info.Key)
		require.Len(t, held.Info.Holders, 1)
		require.Equal(t, ownvalue.ID(holder.Value()), held.Info.Holders[0].ID)
		require.Equal(t, owner, held.Info.Holders[0].Owner)
		require.Greater(t, held.Info.Holders[0].Left, 10*time.Second)
		require.Empty(t, held.Info.Queue)
		require.Contains(t, err.Error(), fmt.Sprintf("held by %q", owner))
		require.NotContains(t, err.Error(), held.Info.Holders[0].Host+"/")
		require.NotContains(t, fmt.Sprintf("%+v", held), holder.Value())
		return held
	}
	// A name is waited for for 100 ms, which a busy machine may not keep to. Once it has come it is remembered.
	for tries := 1; ; tries++ {
		_, err := bob.TryLock(ctx, key, time.Minute)
		if tries == 100 || strings.Contains(fmt.Sprint(err), "alice") {
			require.Zero(t, requireHeldBy(holder, "alice", err).Place)
			break
		}
		bob = on.manager(t, redislock.WithOwner("bob"))
	}
	for range 2 { // that was by plain commands, this is by script
		_, err := bob.TryLock(ctx, key, time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.Zero(t, requireHeldBy(holder, "alice", err).Place)
	}
	ran, err := bob.TryDo(ctx, key, time.Minute, func(context.Context) error { return nil })
	require.False(t, ran)
	require.NoError(t, err)

	first := bob.Lock(ctx, key, time.Minute)
	on.awaitWaiting(t, key, 1)
	// giveUp waits for longer each time, until Redis has answered within the wait.
	giveUp := func(acquire func(wait time.Duration) error) (err error) {
		harness.WithShortLease(t, func(wait time.Duration) bool {
			on.awaitWaiting(t, key, 1)
			err = acquire(wait)
			var held *redislock.HeldError
			return errors.As(err, &held) && len(held.Info.Holders) > 0 && held.Place > 0
		})
		return err
	}
	err = giveUp(func(wait time.Duration) error {
		_, err := bob.Acquire(ctx, key, time.Minute, redislock.WithWaitTimeout(wait))
		return err
	})
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	require.NotErrorIs(t, err, context.DeadlineExceeded)
	require.Equal(t, 2, requireHeldBy(holder, "alice", err).Place)

	err = giveUp(func(wait time.Duration) error {
		short, cancel := context.WithTimeout(ctx, wait)
		defer cancel()
		_, err := bob.Acquire(short, key, time.Minute)
		return err
	})
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	require.Equal(t, 2, requireHeldBy(holder, "alice", err).Place)

	attempts := 0
	several := func() []string { // the free key of the attempt before may not be released yet
		attempts++
		return []string{on.key(t, fmt.Sprint("free", attempts)), key}
	}
	for _, acquire := range []func(wait time.Duration) error{
		func(wait time.Duration) error {
			return bob.LockAll(ctx, several(), time.Minute, redislock.WithWaitTimeout(wait)).Wait().Err
		},
		func(wait time.Duration) error {
			short, cancel := context.WithTimeout(ctx, wait)
			defer cancel()
			return bob.DoAll(short, several(), time.Minute, func(context.Context) error { return nil })
		},
	} {
		var held *redislock.HeldError
		require.ErrorAs(t, giveUp(acquire), &held)
		require.Equal(t, on.prefix+key, held.Info.Key)
		require.Equal(t, ownvalue.ID(holder.Value()), held.Info.Holders[0].ID)
	}

	on.awaitWaiting(t, key, 1)
	cancelled, cancel := context.WithCancel(ctx)
	leaves := bob.Lock(cancelled, key, time.Minute)
	on.awaitWaiting(t, key, 2)
	cancel()
	require.ErrorIs(t, leaves.Wait().Err, context.Canceled)
	requireHeldBy(holder, "alice", leaves.Wait().Err)

	if !on.globalOrder {
		require.NoError(t, first.Unlock())
		require.NoError(t, holder.Unlock())
		return
	}
	// The lock has gone to another meanwhile, of which carol has heard nothing.
	last := carol.Lock(ctx, key, time.Minute, redislock.WithWaitTimeout(time.Second))
	on.awaitWaiting(t, key, 2)
	require.NoError(t, holder.Unlock())
	require.NoError(t, harness.Soon(t, first).Err)
	awaitListed(bob)
	err = last.Wait().Err
	harness.Eventually(t, "who has it is told in time", func() bool { // it may take no longer than 100 ms
		if strings.Contains(err.Error(), "held by \"") {
			return true
		}
		_, err = carol.Acquire(ctx, key, time.Minute, redislock.WithWaitTimeout(10*time.Millisecond))
		return false
	})
	requireHeldBy(first, "bob", err)
	require.NoError(t, first.Unlock())
}

func suiteLocks(t *testing.T, on *site) {
	m := on.manager(t, redislock.WithOwner("alice"))
	list := func(pattern string) (found []string) {
		for info, err := range m.Locks(ctx, pattern) {
			if err != nil { // where a server is down, or the client refuses something now and then
				var typed *redislock.Error
				require.ErrorAs(t, err, &typed)
				require.Equal(t, "locks", typed.Op)
				continue
			}
			require.Len(t, info.Holders, 1)
			require.Equal(t, "alice", info.Holders[0].Owner)
			found = append(found, info.Key)
		}
		slices.Sort(found)
		return found
	}
	lists := func(pattern string, want []string) {
		t.Helper()
		var found []string
		harness.Eventually(t, "all are listed", func() bool {
			found = list(pattern)
			return len(found) == len(want)
		})
		require.Equal(t, want, found)
	}
	var keys []string
	var locks []*redislock.Lock
	for i := range 30 {
		key := on.key(t, fmt.Sprintf("held%02d", i))
		keys = append(keys, on.prefix+key)
		locks = append(locks, harness.Acquire(t, m, key, time.Minute))
	}
	on.occupy(t, on.key(t, "foreign"), time.Minute)
	lists("Locks:*", keys)
	lists("Locks:held1?", keys[10:20])
	lists("held*", nil)
	for range m.Locks(ctx, "Locks:*") {
		break
	}
	for _, l := range locks {
		require.NoError(t, l.Unlock())
	}
	on.remove(t, "Locks:foreign")
	lists("Locks:*", nil)
}
