package quorum

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestLocksWaitsLongForAHangingNodeOnlyOnce(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		require.False(t, p.SeesWaiters())
		require.False(t, p.SeesGuardPause())
		lock := harness.Acquire(t, p.LockManager, "key", time.Hour)
		synctest.Wait()
		scan := func() (took time.Duration, failures []error) {
			began, keys := time.Now(), []string{}
			for info, err := range p.Locks(ctx, "*") {
				if err != nil {
					failures = append(failures, err)
				} else {
					keys = append(keys, info.Key)
				}
			}
			require.Equal(t, []string{"key"}, keys)
			return time.Since(began), failures
		}

		for range 2 { // a node that has answered gets its full time again
			p.Ways[1].Frozen.Store(true)
			for _, want := range []time.Duration{10 * time.Second, time.Second, time.Second} {
				took, failures := scan()
				require.InDelta(t, want, took, float64(100*time.Millisecond))
				require.Len(t, failures, 1)
				require.ErrorIs(t, failures[0], redislock.ErrUnavailable)
				failure, ok := errors.AsType[*redislock.ScanError](failures[0])
				require.True(t, ok)
				require.Equal(t, &redislock.ScanError{Server: 2, Servers: 3, Quorum: true, Err: failure.Err}, failure)
				require.ErrorContains(t, failure, p.Ways[1].Client.Options().Addr, "a silent node is named too")
			}
			time.Sleep(time.Minute)
			took, _ := scan()
			require.InDelta(t, 10*time.Second, took, float64(100*time.Millisecond), "a far node would never be scanned again")
			p.Ways[1].Frozen.Store(false)
			time.Sleep(time.Minute)
			_, failures := scan()
			require.Empty(t, failures)
		}
		require.NoError(t, lock.Unlock())
	})
}
