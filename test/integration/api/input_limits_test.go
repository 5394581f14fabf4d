package api

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

const mebibyte = 1 << 20

func TestInputPastALimitIsRefusedAndNotSent(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	client := redistest.Start(t).Client(nil)
	m := harness.NewManager(t, client, redislock.WithPrefix("p:"))
	key, long := strings.Repeat("k", mebibyte-1), strings.Repeat("v", mebibyte+1)
	nothing := func(context.Context) error { return nil }
	errOf := func(_ any, err error) error { return err }
	errs := map[string]error{
		"Lock":     m.Lock(ctx, key, time.Minute).Wait().Err,
		"RLock":    m.RLock(ctx, key, time.Minute).Wait().Err,
		"LockAll":  m.LockAll(ctx, []string{"a", key}, time.Minute).Wait().Err,
		"Do":       m.Do(ctx, key, time.Minute, nothing),
		"Lead":     m.Lead(ctx, key, time.Minute, nothing),
		"Break":    m.Break(ctx, key, "0123456789ab"),
		"SetLimit": m.Semaphore(key, 1).SetLimit(ctx, 2),
		"permits":  errOf(m.Semaphore(key, 1).Acquire(ctx, 1, time.Minute)),
		"Inspect":  errOf(m.Inspect(ctx, key)),
		"Leader":   errOf(m.Leader(ctx, key)),
		"value":    errOf(m.TryLock(ctx, "a", time.Minute, redislock.WithValue(long))),
		"prefix":   errOf(redislock.NewLockManager(client, redislock.WithPrefix(long))),
		"Locks":    nil,
	}
	for _, err := range m.Locks(ctx, key) {
		errs["Locks"] = err
	}
	for call, err := range errs {
		require.ErrorIs(t, err, redislock.ErrInvalidArgument, call)
		require.Less(t, len(err.Error()), 500, call)
		require.ErrorContains(t, err, "1 MiB", call)
	}

	keys := make([]string, 100_001)
	for i := range keys {
		keys[i] = fmt.Sprint(i)
	}
	err := m.LockAll(ctx, keys, time.Minute).Wait().Err
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	require.ErrorContains(t, err, "the limit is 100000")
	require.Zero(t, client.PoolStats().Hits+client.PoolStats().Misses, "nothing is sent")

	l := harness.Acquire(t, m, key[1:], time.Minute, redislock.WithValue(long[1:]))
	require.NoError(t, l.Unlock())
}

// A lineWriter passes on each record of a log.
type lineWriter chan string

func (w lineWriter) Write(line []byte) (int, error) {
	w <- string(line)
	return len(line), nil
}

func TestLongKeysAreTruncatedInMessages(t *testing.T) {
	lines := make(lineWriter, 100)
	log := slog.New(slog.NewTextHandler(lines, &slog.HandlerOptions{Level: slog.LevelWarn}))
	own := []redislock.Option{redislock.WithLogger(log), redislock.WithClass(func(key string) string { return key })}
	harness.InBubbleOf(t, &harness.Bubble{Own: own}, func(t *testing.T, b *harness.Bubble) {
		key := strings.Repeat("k", 10_000)
		l := harness.Acquire(t, b.Manager, key, time.Second)
		time.Sleep(2 * time.Second)
		var typed *redislock.Error
		require.ErrorAs(t, l.Err(), &typed)
		require.Equal(t, key, typed.Key)
		shown := []string{typed.Error(), fmt.Sprint(l), l.LogValue().String()}
		for class := range b.Manager.Stats().Classes {
			shown = append(shown, class)
		}
		for len(lines) > 0 {
			if line := <-lines; strings.Contains(line, "lock lost") {
				shown = append(shown, line)
			}
		}
		require.Len(t, shown, 5)
		for _, text := range shown {
			require.Less(t, len(text), 600)
			require.Contains(t, text, "(10000 bytes")
		}
	})
}
