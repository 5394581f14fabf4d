package asynqlock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

// The place is broken after its wait has ended, and before the task has asked for the outcome.
func TestPlaceThatIsLostBeforeItsTaskBeginsIsFreeAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, locks := t.Context(), redislocktest.New(t)
		place := locks.Lock(ctx, "export:0", lease, renewed)
		<-place.Settled()
		info, err := locks.Inspect(ctx, "export:0")
		require.NoError(t, err)
		require.NoError(t, locks.Another().Break(ctx, "export:0", info.Holders[0].ID, redislock.WithBreakGrace(time.Hour)))
		<-place.Done()

		_, err = keepOnly(ctx, place, []*redislock.Lock{place})
		require.ErrorIs(t, err, redislock.ErrBroken)
		synctest.Wait()
		_, err = locks.Another().TryLock(ctx, "export:0", lease)
		require.NoError(t, err)
	})
}
