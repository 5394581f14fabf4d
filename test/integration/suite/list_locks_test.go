package suite

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// What a prefix has of characters that mean something in a pattern stands for itself. Other keys are
// left alone, whatever they are, and a server may name a key twice.
func TestLocksListsOnlyLockKeys(t *testing.T) {
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithPrefix(`a[b]*?\:`)}}, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		require.NoError(t, b.Server.Set("axb", "a key that the prefix would match as a pattern"))
		require.NoError(t, b.Server.Set(`a[b]*?\:text`, strings.Repeat("a cached page ", 1000)))
		_, err := b.Server.SAdd(`a[b]*?\:set`, "member")
		require.NoError(t, err)
		var found []string
		for info, err := range b.Manager.Locks(ctx, "*") {
			require.NoError(t, err)
			found = append(found, info.Key)
		}
		require.Equal(t, []string{l.Key()}, found)

		b.AddHook(twice)
		found = nil
		for info, err := range b.Manager.Locks(ctx, "*") {
			require.NoError(t, err)
			found = append(found, info.Key)
		}
		require.Equal(t, []string{l.Key()}, found)
		require.NoError(t, l.Unlock())
	})
}

// twice has SCAN name each key twice, as it may while the table of keys grows.
var twice harness.PipelineHook = func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
	err := next(ctx, cmds)
	if scan, ok := cmds[0].(pipeline.Command); ok && scan.Name() == "scan" && err == nil {
		page := scan.Val().([]any)
		page[1] = slices.Repeat(page[1].([]any), 2)
	}
	return err
}

// A server that falls silent amid a loop fails once, and not once for each of its keys.
func TestLocksFailsOnceOnAnUnresponsiveServer(t *testing.T) {
	harness.InBubbleOf(t, &harness.Bubble{Wrapped: true}, func(t *testing.T, b *harness.Bubble) {
		for i := range 20 {
			defer harness.Acquire(t, b.Manager, fmt.Sprint("key", i), time.Hour).Unlock()
		}
		synctest.Wait()
		gone, silent := errors.New("gone"), true
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if !silent || !harness.AsksWho(cmds) {
				return next(ctx, cmds)
			}
			return harness.FailAll(cmds, gone)
		}))
		var all []error
		for _, err := range b.Manager.Locks(ctx, "*") {
			all = append(all, err)
		}
		silent = false
		require.Len(t, all, 1)
		require.ErrorIs(t, all[0], gone)
		require.EqualError(t, all[0], "redislock: locks: 20 keys: no answer from Redis within 5s: context deadline exceeded: gone")
	})
}

// The last that a loop yields is why it ends before all is seen.
func TestLocksEndsWithItsContext(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		synctest.Wait()
		b.Frozen.Store(true)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		began := time.Now()
		var all []error
		for _, err := range b.Manager.Locks(short, "*") {
			all = append(all, err)
		}
		require.Len(t, all, 1)
		require.ErrorIs(t, all[0], context.DeadlineExceeded)
		require.Equal(t, time.Second, time.Since(began))

		began = time.Now()
		_, err := b.Manager.Inspect(ctx, "key")
		require.Error(t, err)
		require.LessOrEqual(t, time.Since(began), 5*time.Second)
		b.Frozen.Store(false)
		time.Sleep(time.Minute)
		require.NoError(t, l.Unlock())
		for range b.Manager.Locks(ctx, "") {
			all = append(all, nil)
		}
		require.Len(t, all, 2, "an empty pattern is an error")
		require.NoError(t, b.Manager.Close())
		for _, err := range b.Manager.Locks(ctx, "*") {
			require.ErrorIs(t, err, redislock.ErrClosed)
		}
		_, err = b.Manager.Inspect(ctx, "key")
		require.ErrorIs(t, err, redislock.ErrClosed)
	})
}

// Who all these are of, and nobody knows, is asked for once, and once more a moment later; not for each key.
func TestLocksLooksUpAnUnknownOwnerOnlyTwice(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	client := server.Client(nil)
	var lookups atomic.Int32
	own := server.Client(nil)
	own.AddHook(harness.ListingHook{PipelineHook: func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		for _, cmd := range cmds {
			if cmd.Name() == "get" {
				lookups.Add(1)
			}
		}
		return next(ctx, cmds)
	}})
	stranger, m := harness.NewManager(t, client), harness.NewManager(t, harness.MeteredClient{UniversalClient: own})
	const n = 50
	for i := range n {
		harness.Acquire(t, stranger, fmt.Sprint("key", i), time.Minute)
	}
	name := protocol.ManagerOf(inside.Of(stranger).ID())
	harness.Eventually(t, "the directory has the manager", func() bool { return client.Del(ctx, name).Val() == 1 })
	found := 0
	for info, err := range m.Locks(ctx, "*") {
		require.NoError(t, err)
		require.Empty(t, info.Holders[0].Owner)
		found++
	}
	require.Equal(t, n, found)
	require.EqualValues(t, 2, lookups.Load(), "a missing entry is looked up a second time")
}
