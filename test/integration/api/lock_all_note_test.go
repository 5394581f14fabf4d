package api

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// holderNotes returns the note of each key's holder, for the keys whose holder has one.
func holderNotes(t *testing.T, m *redislock.LockManager, keys ...string) map[string]map[string]string {
	t.Helper()
	synctest.Wait()
	notes := make(map[string]map[string]string)
	for _, key := range keys {
		info, err := m.Inspect(ctx, key)
		require.NoError(t, err)
		if len(info.Holders) > 0 && info.Holders[0].Note != nil {
			notes[key] = info.Holders[0].Note
		}
	}
	return notes
}

func requireNoteOnEachHeldKey(t *testing.T, m, other *redislock.LockManager) {
	order, keys := map[string]string{"order": "42"}, []string{"a", "b", "c"}
	holder := harness.Acquire(t, other, "b", time.Hour)
	l := m.LockAll(ctx, keys, 3*time.Second, redislock.WithNote(order), redislock.WithAutoRenew(time.Hour))
	for range 2 { // at once, and after renewals
		require.Equal(t, map[string]map[string]string{"a": order}, holderNotes(t, other, keys...))
		time.Sleep(5 * time.Second)
	}
	require.NoError(t, holder.Unlock())
	require.NoError(t, l.Wait().Err)
	for range 2 {
		require.Equal(t, map[string]map[string]string{"a": order, "b": order, "c": order}, holderNotes(t, other, keys...))
		time.Sleep(5 * time.Second)
	}
	require.NoError(t, l.Unlock())
	harness.AcquireAll(t, other, keys, time.Minute)
	require.Empty(t, holderNotes(t, other, keys...))
}

func TestLockAllShowsItsNoteOnEachHeldKey(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		requireNoteOnEachHeldKey(t, b.Manager, b.Another(t).Manager)
	})
}

func TestLockAllShowsItsNoteInAQuorum(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		requireNoteOnEachHeldKey(t, q.Process().LockManager, q.Process().LockManager)
	})
}
