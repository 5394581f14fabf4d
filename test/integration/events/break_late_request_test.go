package events

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

// A waiter's look at the line arrives after its lock was granted and broken, and finds the key free.
func TestLateRecheckDoesNotReacquireABrokenLock(t *testing.T) {
	harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
		operator := b.Another(t).Manager
		own := harness.Acquire(t, b.Manager, "another", time.Hour) // so that its manager listens for notices
		l, deliver := b.GrantedDuringALook(t, d, operator, time.Hour)
		info, err := operator.Inspect(ctx, "key")
		require.NoError(t, err)
		require.NoError(t, operator.Break(ctx, "key", info.Holders[0].ID))
		synctest.Wait()
		require.ErrorIs(t, l.Err(), redislock.ErrBroken)

		deliver()
		synctest.Wait()
		require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
		synctest.Wait()
		require.False(t, b.Server.Exists("key"))
		require.NoError(t, own.Unlock())
	})
}

// A waiter hears of neither its grant nor the break, gets the key again by a look, and only then reads the notice.
func TestLateBreakNoticeLeavesNoKeyHeld(t *testing.T) {
	harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
		operator := b.Another(t).Manager
		own := harness.Acquire(t, b.Manager, "another", time.Hour) // so that its manager listens for notices
		first := harness.Acquire(t, operator, "key", time.Hour)
		l := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		grant := d.HoldIncoming(l.Value())
		defer grant()
		require.NoError(t, first.Unlock())
		synctest.Wait()
		notice := d.HoldIncoming("broken ")
		defer notice()
		info, err := operator.Inspect(ctx, "key")
		require.NoError(t, err)
		require.NoError(t, operator.Break(ctx, "key", info.Holders[0].ID))
		synctest.Wait()
		inside.Of(b.Manager).Recheck("key")
		require.NoError(t, l.Wait().Err)

		notice()
		synctest.Wait()
		require.ErrorIs(t, l.Unlock(), redislock.ErrBroken)
		synctest.Wait()
		require.False(t, b.Server.Exists("key"))
		require.NoError(t, own.Unlock())
	})
}

func TestReleaseValueBeforeTheGrantArrives(t *testing.T) {
	harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
		other := b.Another(t).Manager
		own := harness.Acquire(t, b.Manager, "another", time.Hour, redislock.WithValue("own")) // so that its manager listens
		time.Sleep(time.Second)
		grant := d.HoldIncoming("+OK")
		defer grant()
		l := b.Manager.Lock(ctx, "key", time.Hour, redislock.WithValue("job-7"))
		synctest.Wait()
		require.NoError(t, other.ReleaseValue(ctx, "key", "job-7"))
		synctest.Wait()

		grant()
		harness.RequireTakesAtMost(t, 50*time.Millisecond, func() { <-l.Done() })
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		require.ErrorIs(t, l.Wait().Err, redislock.ErrNotAcquired)
		require.NoError(t, own.Unlock())
	})
}
