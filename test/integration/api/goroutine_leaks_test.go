package api

import (
	"context"
	"log/slog"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// stuckLog is a log that takes nothing in before it may.
type stuckLog struct {
	slog.Handler
	may chan struct{}
}

func (s stuckLog) Enabled(context.Context, slog.Level) bool { return true }

func (s stuckLog) Handle(context.Context, slog.Record) error {
	<-s.may
	return nil
}

// The check that ends most tests sees whatever goroutine the library has begun, also
// by way of a timer, and none of those that only call it.
func TestLeakedGoroutinesAreDetected(t *testing.T) {
	client := redistest.Start(t).Client(nil)
	log := stuckLog{slog.DiscardHandler, make(chan struct{})}
	goOn := sync.OnceFunc(func() { close(log.may) })
	defer goOn()
	m := harness.NewManager(t, client, redislock.WithLogger(slog.New(log)))
	seen := func(what string) bool {
		return slices.ContainsFunc(harness.Goroutines(), func(stack string) bool { return strings.Contains(stack, what) })
	}

	l := harness.Acquire(t, m, "key", time.Second)
	require.True(t, seen("created by github.com/redislock/redislock/internal/pipeline."), "those that send")
	l.Done()
	harness.Eventually(t, "one that a timer has begun is seen", func() bool { return seen("created by time.goFunc") })
	goOn()

	holder := harness.Acquire(t, m, "key", time.Minute)
	waiter := m.Lock(ctx, "key", time.Minute)
	waiting := harness.Settled(waiter)
	harness.Eventually(t, "it waits", func() bool { return strings.Contains(harness.Stacks(), "redislock.(*Lock).Wait(") })
	require.False(t, seen("redislock.(*Lock).Wait("), "a test's own goroutine")
	require.NoError(t, holder.Unlock())
	harness.Receive(t, waiting)
	require.NoError(t, waiter.Unlock())
}

// Wherever in the library a goroutine begins, it is the library's; what serves tests alone
// is not.
func TestLeakCheckCoversAllPackages(t *testing.T) {
	const ours = "github.com/redislock/redislock"
	for begun, own := range map[string]bool{
		ours + ".(*LockManager).Leaders.func1":                     true,
		ours + "/internal/lock.joins":                              true,
		ours + "/internal/pipeline.(*Server).Flush":                true,
		ours + "/internal/pubsub.start":                            true,
		ours + "_test.soon":                                        false,
		ours + "/internal/testsupport/redistest.Start":             false,
		ours + "/internal/testsupport/redisserver.(*Server).Start": false,
	} {
		stack := "goroutine 7 [select]:\n" + ours + "/internal/lock.(*Manager).exit(0xc000102000)\n\t/src/monitor.go:80 +0x1d\n" +
			"created by " + begun + " in goroutine 1\n\t/src/file.go:12 +0x65"
		require.Equal(t, own, harness.IsOwn(stack), begun)
	}
}

// A parallel test sees the goroutines of its own managers, and not those of a test beside it.
func TestLeakCheckSeparatesParallelTests(t *testing.T) {
	harness.Parallel(t)
	m := harness.NewManager(t, redistest.Start(t).Client(nil))
	l := harness.Acquire(t, m, "key", time.Minute)
	require.NotEmpty(t, harness.Goroutines())
	t.Run("another", func(t *testing.T) {
		pprof.SetGoroutineLabels(pprof.WithLabels(ctx, pprof.Labels("test", t.Name())))
		require.Empty(t, harness.Goroutines())
	})
	require.NoError(t, l.Unlock())
}
