package events

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/test/integration/harness"
)

// slow returns the warnings about callers who have waited for long.
func slow(log *harness.LogBuffer) (lines []string) {
	synctest.Wait()
	for line := range strings.Lines(log.String()) {
		if strings.Contains(line, "has waited a long time") {
			lines = append(lines, line)
		}
	}
	return lines
}

// However many wait for however long: one warning for a key, about the first, and the next
// when another is the first.
func TestSlowWaitIsReportedOnceWithHolderAndPosition(t *testing.T) {
	harness.SkipIfShort(t)
	var log harness.LogBuffer
	own := []redislock.Option{redislock.WithLogger(log.Logger()), redislock.WithSlowWait(time.Minute)}
	harness.InBubble(t, func(t *testing.T, other *harness.Bubble) {
		b := &harness.Bubble{Server: other.Server, Own: own}
		b.Begin(t)
		defer b.End(t)
		holder := harness.Acquire(t, other.Manager, "key", time.Hour, redislock.WithAutoRenew(redislock.UntilUnlock), redislock.WithNote(map[string]string{"job": "42"}))
		before := other.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		waiters := []*redislock.Lock{
			b.Manager.Lock(ctx, "key", time.Hour), b.Manager.Lock(ctx, "key", time.Hour), b.Manager.Lock(ctx, "key", time.Hour),
		}
		quick := harness.Acquire(t, b.Manager, "another", time.Hour)

		time.Sleep(59 * time.Second)
		require.Empty(t, slow(&log))
		time.Sleep(10 * time.Minute)
		lines := slow(&log)
		require.Len(t, lines, 1)
		for _, want := range []string{
			"level=WARN", "key=key", "waited=1m0s", "waiters=3", "holder=" + ownvalue.ID(holder.Value()), "place=2", `"lease left"=`,
			"name=me host=", "pid=" + fmt.Sprint(os.Getpid()), `"held for"=1m0s`,
		} {
			require.Contains(t, lines[0], want)
		}
		require.NotContains(t, lines[0], holder.Value())

		require.NoError(t, holder.Unlock())
		require.NoError(t, before.Unlock())
		require.NoError(t, waiters[0].Wait().Err)
		time.Sleep(2 * time.Minute)
		lines = slow(&log)
		require.Len(t, lines, 2)
		require.Contains(t, lines[1], "holder="+ownvalue.ID(waiters[0].Value()))
		require.Contains(t, lines[1], "place=1")
		for _, l := range append(waiters, quick) {
			require.NoError(t, l.Unlock())
		}
	})
}

// A Redis that does not answer is told as well, and a key that was lost in the meantime.
func TestSlowWaitIsReportedWhileRedisIsDown(t *testing.T) {
	harness.SkipIfShort(t)
	var log harness.LogBuffer
	own := []redislock.Option{redislock.WithLogger(log.Logger()), redislock.WithSlowWait(time.Minute)}
	harness.InBubbleOf(t, &harness.Bubble{Own: own}, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Manager, "key", time.Hour)
		waiter := b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		b.Frozen.Store(true)
		time.Sleep(2 * time.Minute)
		lines := slow(&log)
		require.Len(t, lines, 1)
		require.Contains(t, lines[0], "error=")
		b.Frozen.Store(false)
		require.NoError(t, holder.Unlock())
		harness.Serve(t, waiter)
	})
}

// Where callers of very many keys wait for long, the log is told of them little by little.
func TestSlowWaitsOfManyKeysDoNotFloodTheLog(t *testing.T) {
	harness.SkipIfShort(t)
	var log harness.LogBuffer
	own := []redislock.Option{redislock.WithLogger(log.Logger()), redislock.WithSlowWait(time.Minute)}
	harness.InBubbleOf(t, &harness.Bubble{Own: own}, func(t *testing.T, b *harness.Bubble) {
		var all []*redislock.Lock
		for i := range 25 {
			all = append(all, harness.Acquire(t, b.Manager, fmt.Sprint("key", i), time.Hour))
		}
		for i := range 25 {
			all = append(all, b.Manager.Lock(ctx, fmt.Sprint("key", i), time.Hour))
		}
		time.Sleep(time.Minute + time.Second)
		require.Len(t, slow(&log), 10)
		time.Sleep(time.Minute)
		require.Len(t, slow(&log), 25)
		for _, l := range all {
			require.NoError(t, l.Unlock())
		}
	})
}

func TestSlowWaitForAQuorumNamesTheHolder(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		var log harness.LogBuffer
		p, other := q.Process(redislock.WithLogger(log.Logger()), redislock.WithSlowWait(time.Second)), q.Process()
		holder := harness.Acquire(t, other.LockManager, "key", time.Minute)
		waiter := p.Lock(ctx, "key", time.Minute)
		time.Sleep(3 * time.Second)
		require.Len(t, slow(&log), 1)
		require.Contains(t, slow(&log)[0], "holder="+ownvalue.ID(holder.Value()))

		require.NoError(t, holder.Unlock())
		require.NoError(t, waiter.Wait().Err)
		behind := p.Lock(ctx, "key", time.Minute)
		time.Sleep(3 * time.Second)
		require.Len(t, slow(&log), 2)
		require.Contains(t, slow(&log)[1], "holder="+ownvalue.ID(waiter.Value()))
		require.NoError(t, waiter.Unlock())
		harness.Serve(t, behind)
	})
}

func TestStandbyNeitherCountsAsNorHidesASlowWait(t *testing.T) {
	harness.SkipIfShort(t)
	var log harness.LogBuffer
	own := []redislock.Option{redislock.WithLogger(log.Logger()), redislock.WithSlowWait(time.Minute)}
	harness.InBubbleOf(t, &harness.Bubble{Own: own}, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Manager, "key", time.Hour)
		campaign, stop := context.WithCancel(ctx)
		_, result := harness.Lead(campaign, b.Manager, time.Hour)
		time.Sleep(10 * time.Minute)
		require.Empty(t, slow(&log))
		require.Zero(t, b.Manager.Stats().OldestWait)

		waiter := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(90 * time.Second)
		require.Len(t, slow(&log), 1)
		require.Equal(t, 90*time.Second, b.Manager.Stats().OldestWait)

		stop()
		err := <-result
		require.ErrorIs(t, err, context.Canceled)
		require.ErrorContains(t, err, "stopped as a standby")
		require.NoError(t, holder.Unlock())
		harness.Serve(t, waiter)
	})
}
