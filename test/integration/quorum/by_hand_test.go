package quorum

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// This is what docs/operating.md tells an operator to do about a lock that Break refuses.
func TestOperatorFreesAQuorumLockWithAChosenValue(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	stuck := harness.Acquire(t, ns.Manager(), "job", time.Minute, redislock.WithValue("worker-7"), redislock.WithAutoRenew(redislock.UntilUnlock))
	waiter := ns.Manager().Lock(ctx, "job", time.Minute)

	var value string
	harness.Eventually(t, "the first node has the key", func() bool {
		value = ns.Direct[0].Get(ctx, "job").Val()
		return value == "worker-7"
	})
	require.NoError(t, ns.Manager().ReleaseValue(ctx, "job", value))
	require.NoError(t, waiter.Wait().Err)
	harness.Eventually(t, "the holder is told", func() bool { return stuck.Err() != nil })
	require.ErrorIs(t, stuck.Unlock(), redislock.ErrLost)
	require.NoError(t, waiter.Unlock())
}
