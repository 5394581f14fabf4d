package api

import (
	"context"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestWaitTimeoutBoundsOnlyTheWaitForOthers(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, hasty := b.Manager, redislock.WithWaitTimeout(50*time.Millisecond)
		harness.Acquire(t, b.Another(t).Manager, "taken", time.Hour)
		b.Delay.Store(int64(80 * time.Millisecond))
		defer b.Delay.Store(0)
		var readers []*redislock.Lock
		for range 5 {
			readers = append(readers, m.RLock(ctx, "free", time.Hour, hasty))
		}
		for _, l := range readers {
			require.NoError(t, l.Wait().Err)
		}

		r := m.Lock(ctx, "taken", time.Hour, hasty).Wait()
		require.ErrorAs(t, r.Err, new(*redislock.HeldError))
		require.Less(t, r.Waited, 250*time.Millisecond)

		time.Sleep(time.Minute)
		b.Frozen.Store(true)
		r = m.Lock(ctx, "silent", time.Second, hasty).Wait()
		require.ErrorContains(t, r.Err, "no answer from Redis")
		require.NotErrorAs(t, r.Err, new(*redislock.HeldError))
		require.Equal(t, time.Second, r.Waited, "as long as TryLock")
		b.Frozen.Store(false)
		time.Sleep(time.Minute)
	})
}

func TestLockAllTellsABusyKeyFromASilentRedis(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		harness.Acquire(t, b.Another(t).Manager, "taken", time.Hour)
		b.Delay.Store(int64(10 * time.Millisecond))
		for wait := time.Millisecond; wait < 100*time.Millisecond; wait += 7 * time.Millisecond { // in each step of the call
			l := b.Manager.LockAll(ctx, []string{"free", "taken"}, time.Minute, redislock.WithWaitTimeout(wait))
			require.ErrorAs(t, l.Wait().Err, new(*redislock.HeldError), wait)
			time.Sleep(time.Minute)
		}

		b.Frozen.Store(true)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		err := b.Manager.LockAll(short, []string{"free", "silent"}, time.Minute).Wait().Err
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorAs(t, err, new(*redislock.HeldError))
		b.Frozen.Store(false)
		time.Sleep(time.Minute)
	})
}

// Another program deletes a key that this library has set.
func TestWaiterWithoutEventsFindsAFreeKeyWithinASecond(t *testing.T) {
	harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
		harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		first := b.Manager.Lock(ctx, "key", time.Hour)
		for range 9 {
			b.Manager.Lock(ctx, "key", time.Hour)
		}
		time.Sleep(5 * time.Second)
		trips := b.CountTrips()
		time.Sleep(10 * time.Second)
		require.LessOrEqual(t, trips.Load(), int32(12), "one check a second for all waiters, a probe and a notice")
		b.Server.Del("key")
		require.Less(t, first.Wait().Waited, 16100*time.Millisecond)
	})
}

func TestResumeDoesNotCallAFreeKeyTaken(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Second)
		handle := l.Handle()
		require.NoError(t, l.Detach())
		time.Sleep(2 * time.Second)
		_, err := b.Manager.Resume(ctx, handle, time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotHeld)
		require.NotErrorAs(t, err, new(*redislock.HeldError))

		harness.Acquire(t, b.Manager, "key", time.Minute)
		_, err = b.Manager.Resume(ctx, handle, time.Minute)
		require.ErrorAs(t, err, new(*redislock.HeldError))
	})
}

func TestReleaseValueLeavesNothingForLong(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "order", 24*time.Hour, redislock.WithNote(map[string]string{"job": "7"}))
		synctest.Wait()
		require.True(t, b.Server.Exists(protocol.DescriptionOf("order", "")))
		require.NoError(t, l.Detach())
		require.NoError(t, b.Another(t).Manager.ReleaseValue(ctx, "order", l.Value()))
		time.Sleep(61 * time.Second)
		for _, key := range b.Keys() {
			require.NotContains(t, key, "order")
		}
	})
}

func TestReleaseValueLeavesReadersAlone(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		reader := harness.AcquireRead(t, b.Manager, "key", time.Hour)
		phase := b.Client.Get(ctx, "key").Val()
		require.ErrorIs(t, b.Another(t).Manager.ReleaseValue(ctx, "key", phase), redislock.ErrNotHeld)
		require.NoError(t, reader.Unlock())
	})
}

// A failingHandler calls fail instead of writing the records about the key "bad".
type failingHandler struct {
	slog.Handler
	fail func()
}

func (h failingHandler) Handle(ctx context.Context, r slog.Record) error {
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "key" && a.Value.String() == "bad" {
			h.fail()
		}
		return true
	})
	return h.Handler.Handle(ctx, r)
}

func TestLogHandlerThatFailsLosesOnlyItsRecord(t *testing.T) {
	for _, fail := range []func(){runtime.Goexit, func() { panic("in the handler") }} {
		var log harness.LogBuffer
		logger := redislock.WithLogger(slog.New(failingHandler{log.Logger().Handler(), fail}))
		harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{logger}}, func(t *testing.T, b *harness.Bubble) {
			harness.Acquire(t, b.Manager, "bad", time.Second)
			harness.Acquire(t, b.Manager, "good", 2*time.Second)
			time.Sleep(3 * time.Second)
			require.Equal(t, 1, strings.Count(log.String(), "lock lost"))
			require.Contains(t, log.String(), "key=good")
		})
	}
}
