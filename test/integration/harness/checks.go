package harness

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
)

// RequireBroken waits until the holder of a lock has been told.
func RequireBroken(t *testing.T, l *redislock.Lock) {
	t.Helper()
	Receive(t, l.Done())
	require.ErrorIs(t, l.Err(), redislock.ErrBroken)
	require.ErrorIs(t, l.Err(), redislock.ErrLost)
	if l.Value() != "" { // one of several keys has none
		require.NotContains(t, l.Err().Error(), l.Value())
	}
}

// RequireError checks what holds for every error: it is an *Error of this call and
// key, it can be compared with itself, which is a panic for some types, and it reads
// as one line.
func RequireError(t *testing.T, err error, op, key, text string) {
	t.Helper()
	require.Error(t, err, op)
	require.Equal(t, text, strings.TrimPrefix(err.Error(), fmt.Sprintf("redislock: %s %q: ", op, key)))
	typed, ok := err.(*redislock.Error) //nolint:errorlint // nothing around it
	require.True(t, ok, "%T", err)
	require.Equal(t, op, typed.Op)
	require.Equal(t, key, typed.Key)
	for all := []error{err}; len(all) > 0; all = all[1:] {
		require.NotPanics(t, func() {
			same := all[0]
			require.True(t, all[0] == same) //nolint:errorlint // compared, as users do
		})
		switch wrapper := all[0].(type) {
		case interface{ Unwrap() error }:
			all = append(all, wrapper.Unwrap())
		case interface{ Unwrap() []error }:
			all = append(all, wrapper.Unwrap()...)
		}
	}
}

// Waiters returns how many stand in the line for a key in Redis.
func Waiters(t *testing.T, client redis.UniversalClient, key string) int {
	t.Helper()
	queue := protocol.KeysOf(key).Queue
	n, err := client.ZCard(ctx, queue).Result()
	require.NoError(t, err)
	return int(n)
}

func AwaitWaiters(t *testing.T, client redis.UniversalClient, key string, n int) {
	t.Helper()
	Eventually(t, "waiters in line", func() bool { return Waiters(t, client, key) == n })
}

// RequireClean checks that Redis holds nothing but what goes by itself: the fence, who the
// managers are, and for a minute the places of waiters that were skipped.
func RequireClean(t *testing.T, client redis.UniversalClient) {
	t.Helper()
	if t.Failed() {
		return // what a test leaves that has gone wrong says nothing
	}
	var keys []string
	Eventually(t, "nothing left in Redis", func() bool {
		var err error
		keys, err = client.Keys(ctx, "*").Result()
		require.NoError(t, err)
		return !slices.ContainsFunc(keys, func(key string) bool {
			return key != protocol.FenceKey && !strings.HasPrefix(key, protocol.SkippedKeys) && !strings.HasPrefix(key, protocol.ManagerOf(""))
		})
	})
	for _, key := range keys {
		ttl, err := client.PTTL(ctx, key).Result()
		require.NoError(t, err)
		require.Positive(t, ttl, "%s would outlive its use", key)
	}
}

// AwaitEvents waits until a manager with waiters for a key hears the key's events and has taken the look that follows
// the subscription: from then on only an event can reveal that the key was freed.
func AwaitEvents(t *testing.T, m *redislock.LockManager, client *redis.Client, key string) {
	t.Helper()
	channel := fmt.Sprintf("__keyspace@%d__:%s", client.Options().DB, key)
	Eventually(t, "subscribed to the key", func() bool { return client.Publish(ctx, channel, "nothing").Val() == 1 })
	Eventually(t, "heard, and looked", func() bool { return inside.Of(m).SawNoiseEvent(key) })
}

// RequireServedInOrder releases each waiter as soon as it holds. One that was overtaken would wait for an hour.
func RequireServedInOrder(t *testing.T, waiters []*redislock.Lock) {
	t.Helper()
	for _, l := range waiters {
		RequireTakesAtMost(t, time.Minute, func() { require.NoError(t, l.Wait().Err) })
		require.NoError(t, l.Unlock())
	}
}

// RequireWaiting checks that none of the locks has an outcome.
func RequireWaiting(t *testing.T, locks ...*redislock.Lock) {
	t.Helper()
	synctest.Wait()
	for i, l := range locks {
		require.False(t, IsClosed(l.Settled()), "lock %d does not wait any more", i+1)
	}
}

// RequireLost checks what is said of a lock that was lost.
func RequireLost(t *testing.T, l *redislock.Lock) {
	t.Helper()
	require.ErrorIs(t, l.Err(), redislock.ErrLost)
	require.True(t, IsClosed(l.Done()))
	err := l.Extend(ctx, time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotHeld)
	require.ErrorIs(t, err, redislock.ErrLost)
	err = l.Unlock()
	require.ErrorIs(t, err, redislock.ErrNotHeld)
	require.ErrorIs(t, err, redislock.ErrLost)
	err = l.Unlock()
	require.ErrorIs(t, err, redislock.ErrNotHeld)
}

// RequireFoundLost unlocks a lock whose key is gone or another's, and that does not know it yet.
// After a quarter of a second a busy server may have been sent the release once more, and then
// nobody can tell whether the first one found the key.
func RequireFoundLost(t *testing.T, l *redislock.Lock) {
	t.Helper()
	start := time.Now()
	err := l.Unlock()
	if err == nil && time.Since(start) > 200*time.Millisecond {
		t.Log("the answer was late")
		return
	}
	require.ErrorIs(t, err, redislock.ErrNotHeld)
	require.ErrorIs(t, err, redislock.ErrLost)
}
