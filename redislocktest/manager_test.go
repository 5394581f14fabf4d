package redislocktest_test

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

var ctx = context.Background()

// inBoth runs a test in a bubble, and with real time.
func inBoth(t *testing.T, test func(t *testing.T)) {
	t.Run("bubble", func(t *testing.T) { synctest.Test(t, test) })
	t.Run("real time", test)
}

func acquire(t *testing.T, m *redislock.LockManager, key string, ttl time.Duration, opts ...redislock.LockOption) *redislock.Lock {
	t.Helper()
	l, err := m.Acquire(ctx, key, ttl, opts...)
	require.NoError(t, err)
	return l
}

func TestServerAndClientsShareOneClock(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("requests take time on Windows, where go-redis waits 10 µs for push messages")
	}
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		client := locks.Client()
		l := acquire(t, locks.LockManager, "key", time.Hour)
		now, err := client.Time(ctx).Result()
		require.NoError(t, err)
		require.WithinDuration(t, time.Now(), now, 0)

		time.Sleep(59 * time.Minute)
		require.NoError(t, l.Err())
		require.Equal(t, time.Minute, client.PTTL(ctx, "key").Val())

		time.Sleep(time.Minute)
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		require.Zero(t, client.Exists(ctx, "key").Val())
		now, err = client.Time(ctx).Result()
		require.NoError(t, err)
		require.WithinDuration(t, time.Now(), now, 0)
		next := acquire(t, locks.LockManager, "key", time.Hour)
		require.InDelta(t, time.Now().UnixMicro(), next.Token(), 1)
	})
}

func TestLeaseEndsInRealTimeToo(t *testing.T) {
	locks := redislocktest.New(t)
	locks.Hold("key", time.Second)
	_, err := locks.Acquire(ctx, "key", time.Minute, redislock.WithWaitTimeout(30*time.Second))
	require.NoError(t, err)
}

func TestNextWaiterGetsALostLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t, redislock.WithPrefix("app:"))
		holder := acquire(t, locks.LockManager, "key", time.Hour)
		next := locks.Another().Lock(ctx, "key", time.Hour)
		time.Sleep(45 * time.Second) // waiters look by themselves after some 30 s and 60 s
		locks.Lose("key")
		start := time.Now()
		require.NoError(t, next.Wait().Err)
		require.Less(t, time.Since(start), time.Second)
		require.ErrorIs(t, holder.Unlock(), redislock.ErrLost)
	})
}

// This lets a test cut off this process while another takes over.
func TestDisconnectAffectsOnlyOneInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		l := acquire(t, locks.LockManager, "key", 10*time.Second, redislock.WithAutoRenew(time.Hour))
		locks.Down()
		<-l.Done()
		time.Sleep(time.Second)
		other := locks.Hold("key", time.Hour)
		locks.Up()
		time.Sleep(time.Minute)
		require.Greater(t, other.Token(), l.Token())
		require.NoError(t, other.Unlock())
		require.NoError(t, acquire(t, locks.LockManager, "key", time.Minute).Unlock())
	})
}

func TestInstanceIsCutOffUntilItIsReconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		other := locks.Another()
		reaches := func(instance *redislock.LockManager) bool {
			_, err := instance.Inspect(t.Context(), "key")
			return err == nil
		}
		require.True(t, reaches(other))
		locks.CutOff(other)
		require.False(t, reaches(other))
		require.True(t, reaches(locks.LockManager))
		locks.Reconnect(other)
		time.Sleep(2 * time.Second) // the client pauses after failed dials
		require.True(t, reaches(other))
	})
}

func TestRequestsHaveTheConfiguredLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		client := locks.Client()
		require.NoError(t, client.Ping(ctx).Err())
		locks.Slow(100 * time.Millisecond)
		start := time.Now()
		require.NoError(t, client.Ping(ctx).Err())
		require.Equal(t, 100*time.Millisecond, time.Since(start))

		locks.Slow(time.Hour)
		time.AfterFunc(time.Second, func() { locks.Slow(0) })
		start = time.Now()
		require.NoError(t, client.Ping(ctx).Err())
		require.Equal(t, time.Second, time.Since(start), "what is under way is as fast as the rest")
	})
}

// A test may end in any state: a bubble panics if a goroutine is left.
func TestEverythingIsClosedOnTestCleanup(t *testing.T) {
	for name, end := range map[string]func(*redislocktest.Manager){
		"well":  func(*redislocktest.Manager) {},
		"down":  (*redislocktest.Manager).Down,
		"hangs": func(locks *redislocktest.Manager) { locks.Slow(time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			inBoth(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				acquire(t, locks.LockManager, "key", time.Minute, redislock.WithAutoRenew(time.Hour))
				waiter := locks.Another().Lock(ctx, "key", time.Minute)
				go waiter.Wait()
				end(locks)
				locks.Lock(ctx, "other", time.Minute)
			})
		})
	}
	inBoth(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locks.Down()
		short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		require.Error(t, locks.Client().Ping(short).Err()) // the client goes on dialing a little longer
	})
	t.Run("tracebacks name what runs", func(t *testing.T) {
		acquire(t, redislocktest.New(t).LockManager, "key", time.Minute)
		require.Contains(t, stacks(), "redislock/internal/")
		require.Contains(t, stacks(), "miniredis")
	})
	for _, ours := range []string{"redislocktest.(*", "redislock.(*", "redislock/internal/", "miniredis"} {
		require.Eventually(t, func() bool { return !strings.Contains(stacks(), ours) }, 30*time.Second, time.Millisecond, ours)
	}
}

func stacks() string {
	text := make([]byte, 4<<20)
	return string(text[:runtime.Stack(text, true)])
}

// All clients in a process share the timers used to wait for a connection. A timer from a bubble would crash the
// process when used outside it.
func TestCallersNeverWaitForAPooledConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locks.Slow(time.Second)
		client := locks.Client()
		var calls sync.WaitGroup
		for range 200 {
			calls.Go(func() { client.Ping(ctx) })
			calls.Go(func() { _, _ = client.Pipelined(ctx, func(p redis.Pipeliner) error { return p.Ping(ctx).Err() }) })
		}
		calls.Wait()
		require.Zero(t, client.PoolStats().WaitCount)
	})
}

// The package documentation describes this behaviour.
func TestWithReplicasNothingIsAcquired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t, redislock.WithReplicas(1, time.Second))
		_, err := locks.TryLock(ctx, "key", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
	})
}

// The examples of docs/testing.md are those that run here.
func TestDocsShowTheTestedCode(t *testing.T) {
	page, err := os.ReadFile("../docs/testing.md")
	require.NoError(t, err)
	tested, err := os.ReadFile("service_test.go")
	require.NoError(t, err)
	examples := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	require.NotEmpty(t, examples)
	for _, example := range examples {
		require.True(t, strings.Contains(string(tested), example[1]), "service_test.go has no\n%s", example[1])
	}
}

func TestMisuseFailsTheTest(t *testing.T) {
	for want, mistake := range map[string]func(t testing.TB){
		"nor a result of Another":                   func(t testing.TB) { redislocktest.New(t).CutOff(nil) },
		`nobody holds "key", so nobody can lose it`: func(t testing.TB) { redislocktest.New(t).Lose("key") },
		`nobody else can hold "key": redislock: trylock "key": lo`: func(t testing.TB) {
			locks := redislocktest.New(t)
			locks.Hold("key", time.Minute)
			locks.Hold("key", time.Minute)
		},
		`CONFIG`: func(t testing.TB) { redislocktest.New(t, redislock.WithKeyspaceEvents(redislock.KeyspaceRequired)) },
	} {
		f := &failing{TB: t}
		var wg sync.WaitGroup
		wg.Go(func() { mistake(f) })
		wg.Wait()
		require.Contains(t, f.said, want)
	}
}

func TestNewWarnsOn32BitsAndGoesOn(t *testing.T) {
	l := &logging{TB: t}
	locks := redislocktest.New(l)
	require.Equal(t, strconv.IntSize == 32, strings.Contains(l.said, "32-bit"), l.said)
	require.NoError(t, locks.Do(ctx, "key", time.Minute, func(context.Context) error { return nil }))
}

// logging is a test that notes what it logs.
type logging struct {
	testing.TB
	said string
}

func (l *logging) Logf(format string, args ...any) { l.said += fmt.Sprintf(format, args...) }

// failing is a test that notes why it fails.
type failing struct {
	testing.TB
	said string
}

func (f *failing) Errorf(format string, args ...any) { f.said = fmt.Sprintf(format, args...) }

func (f *failing) Fatalf(format string, args ...any) {
	f.Errorf(format, args...)
	runtime.Goexit()
}

func TestRestartGuardHoldsNothingBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t, redislock.WithRestartGuard(time.Minute))
		lock, err := locks.TryLock(t.Context(), "key", time.Minute)
		require.NoError(t, err)
		require.ErrorIs(t, lock.Extend(t.Context(), time.Hour), redislock.ErrInvalidArgument)
	})
}

func TestTimerThatOutlastsItsTestDoesNotHangTheCleanup(t *testing.T) {
	reconnected := false
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		time.AfterFunc(time.Second, func() {
			locks.Reconnect(locks.LockManager)
			reconnected = true
		})
	})
	require.True(t, reconnected)
}
