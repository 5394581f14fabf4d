package api

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// What a lock costs: round trips and standing load are tests, speed is for the
// benchmarks.

func TestUncontendedLockAndUnlockAreTwoRoundTrips(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for _, lock := range []func(context.Context, string, time.Duration, ...redislock.LockOption) *redislock.Lock{b.Manager.Lock, b.Manager.RLock} {
			writes := func(n int) int64 {
				before := b.Writes.Load()
				for range n {
					harness.Serve(t, lock(ctx, "key", time.Minute))
				}
				synctest.Wait()
				return b.Writes.Load() - before
			}
			writes(3) // connections, scripts
			require.EqualValues(t, 40, writes(20))
		}
	})
}

// The releaser's one round trip makes the next in the same process the holder,
// and one pushed message the next in another.
func TestHandoverIsOneRoundTripOfTheReleaser(t *testing.T) {
	for _, managers := range []int{1, 2} {
		t.Run(fmt.Sprint(managers, " managers"), func(t *testing.T) {
			b := harness.WithoutEvents()
			b.Own = append(b.Own, redislock.WithoutLocalHandover())
			harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) {
				all := []*harness.Bubble{b, b.Another(t)}[:managers]
				writes := func() (n int64) {
					synctest.Wait()
					for _, process := range all {
						n += process.Writes.Load()
					}
					return n
				}
				const n = 20
				holder := harness.Acquire(t, b.Manager, "key", time.Minute)
				var line []*redislock.Lock
				for i := range n {
					line = append(line, all[i%managers].Manager.Lock(ctx, "key", time.Minute))
					synctest.Wait()
				}
				require.Equal(t, n, harness.Waiters(t, b.Client, "key"))
				before := writes()
				require.NoError(t, holder.Unlock())
				for _, l := range line {
					harness.Serve(t, l)
				}
				require.EqualValues(t, n+1, writes()-before)
			})
		})
	}
}

// park has n waiters over the managers stand in line behind a holder.
func park(t testing.TB, client *redis.Client, managers []*redislock.LockManager, ctx context.Context, n int) []*redislock.Lock {
	parked := make([]*redislock.Lock, n)
	for i := range parked {
		parked[i] = managers[i%len(managers)].Lock(ctx, "key", 30*time.Second)
	}
	queue := protocol.KeysOf("key").Queue
	for end := time.Now().Add(time.Minute); client.ZCard(ctx, queue).Val() < int64(n); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("not all have joined")
		}
	}
	return parked
}

// 1,000 parked waiters: at most 10 commands a second on the server in all, and no goroutine of the library's for each.
// Without events, each of the four managers adds a check a second, of about 8 commands. At first it also asks for the flags
// again, which ends in another check. The benchmark measures their heap.
func TestIdleWaitersCostAlmostNothing(t *testing.T) {
	harness.SkipIfShort(t)
	t.Run("with events", func(t *testing.T) { idleWaitersCostAtMost(t, 10, harness.WithEvents...) })
	t.Run("without events", func(t *testing.T) { idleWaitersCostAtMost(t, 10+4*20) })
}

func idleWaitersCostAtMost(t *testing.T, perSecond int64, args ...string) {
	server := redistest.Start(t, args...)
	client := server.Client(nil)
	managers := harness.ManagersOf(t, client, 4)
	holder := harness.Acquire(t, managers[0], "key", time.Minute)
	const n = 1000
	parked := park(t, client, managers, ctx, n)
	const senders = 12 // at most; on a busy machine even loopback may seem far away
	harness.Eventually(t, "the senders of each manager, and one that listens; the holder hears notices too", func() bool {
		return len(harness.Goroutines()) <= (senders+1)*len(managers)+1 // and no timer, which runs for a moment
	})
	// Each manager subscribes to the key's events, and may look at the line half a second after it has joined.
	harness.Eventually(t, "a quiet second", func() bool {
		commands := server.Stat(client, "total_commands_processed")
		time.Sleep(time.Second)
		return server.Stat(client, "total_commands_processed")-commands-1 <= perSecond
	})

	began, commands := time.Now(), server.Stat(client, "total_commands_processed")
	time.Sleep(5 * time.Second)
	commands = server.Stat(client, "total_commands_processed") - commands - 1
	require.LessOrEqual(t, float64(commands), float64(perSecond)*time.Since(began).Seconds())

	var served sync.WaitGroup
	for _, l := range parked {
		served.Go(func() {
			if r := l.Wait(); r.Err != nil {
				t.Error(r.Err)
			}
			if err := l.Unlock(); err != nil {
				t.Error(err)
			}
		})
	}
	require.NoError(t, holder.Unlock())
	harness.Finish(t, &served)
	harness.RequireClean(t, client)
}

func benchManagers(b *testing.B, client *redis.Client, n int) (all []*redislock.LockManager) {
	for range n {
		m, err := redislock.NewLockManager(client)
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { m.Close() })
		all = append(all, m)
	}
	return all
}

func benchServer(b *testing.B) (*redistest.Server, *redis.Client) {
	server := redistest.Start(b)
	return server, server.Client(func(o *redis.Options) { o.PoolSize = 64 })
}

// The floor: SET NX PX and an owner-checked delete, and nothing else.
func BenchmarkRaw(b *testing.B) {
	_, client := benchServer(b)
	release := redis.NewScript(`if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0`)
	for b.Loop() {
		if !client.SetNX(ctx, "key", "value", time.Minute).Val() {
			b.Fatal("not set")
		}
		if err := release.Run(ctx, client, []string{"key"}, "value").Err(); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkUncontended(b *testing.B) {
	for _, goroutines := range []int{1, 16, 256} {
		b.Run(fmt.Sprint(goroutines), func(b *testing.B) {
			_, client := benchServer(b)
			m := benchManagers(b, client, 1)[0]
			b.ReportAllocs()
			spread(b, goroutines, func(g int) { once(b, m, fmt.Sprint("key", g)) })
		})
	}
}

// One goroutine, one key, which stays with the manager: some 20 times BenchmarkRaw.
func BenchmarkLinger(b *testing.B) {
	_, client := benchServer(b)
	m := benchManagers(b, client, 1)[0]
	b.ReportAllocs()
	for b.Loop() {
		l := m.Lock(ctx, "key", time.Minute, harness.Lingering)
		if r := l.Wait(); r.Err != nil {
			b.Fatal(r.Err)
		}
		if err := l.Unlock(); err != nil {
			b.Fatal(err)
		}
	}
}

// One key; managers x callers.
func BenchmarkContended(b *testing.B) {
	for _, shape := range [][2]int{{1, 64}, {8, 8}, {16, 1}} {
		b.Run(fmt.Sprintf("%dx%d", shape[0], shape[1]), func(b *testing.B) {
			server, client := benchServer(b)
			managers := benchManagers(b, client, shape[0])
			b.ReportAllocs()
			before := server.Stat(client, "total_reads_processed")
			spread(b, shape[0]*shape[1], func(g int) { once(b, managers[g%shape[0]], "key") })
			b.ReportMetric(float64(server.Stat(client, "total_reads_processed")-before)/float64(b.N), "reads/op")
		})
	}
}

// 1,000 parked waiters over 4 managers, drained.
func BenchmarkParkedDrain(b *testing.B) {
	_, client := benchServer(b)
	managers := benchManagers(b, client, 4)
	const n = 1000
	for b.Loop() {
		b.StopTimer()
		holder := managers[0].Lock(ctx, "key", time.Minute)
		if r := holder.Wait(); r.Err != nil {
			b.Fatal(r.Err)
		}
		parked := park(b, client, managers, ctx, n)
		time.Sleep(100 * time.Millisecond)
		var served sync.WaitGroup
		for _, l := range parked {
			served.Go(func() {
				if r := l.Wait(); r.Err != nil {
					b.Error(r.Err)
				}
				_ = l.Unlock()
			})
		}
		b.StartTimer()
		_ = holder.Unlock()
		served.Wait()
	}
	b.ReportMetric(float64(n)*float64(b.N)/b.Elapsed().Seconds(), "served/s")
}

// How long after the end of a dead holder's lease the next one has the lock, with
// so many other keys with a TTL in the database.
func BenchmarkTakeOver(b *testing.B) {
	for _, others := range []int{0, 10_000, 100_000} {
		b.Run(fmt.Sprint(others), func(b *testing.B) {
			_, client := benchServer(b)
			m := benchManagers(b, client, 1)[0]
			pipe := client.Pipeline()
			for i := range others {
				pipe.Set(ctx, fmt.Sprint("other", i), "", time.Hour)
			}
			if _, err := pipe.Exec(ctx); err != nil && others > 0 {
				b.Fatal(err)
			}
			var late []time.Duration
			for b.Loop() {
				client.Set(ctx, "key", "a holder that died", 100*time.Millisecond)
				ends := time.Now().Add(100 * time.Millisecond)
				l := m.Lock(ctx, "key", time.Minute)
				if r := l.Wait(); r.Err != nil {
					b.Fatal(r.Err)
				}
				late = append(late, time.Since(ends))
				_ = l.Unlock()
			}
			slices.Sort(late)
			b.ReportMetric(float64(late[len(late)/2].Microseconds())/1000, "ms-late-median")
			b.ReportMetric(float64(late[len(late)-1].Microseconds())/1000, "ms-late-worst")
		})
	}
}

func once(b *testing.B, m *redislock.LockManager, key string) {
	l := m.Lock(ctx, key, time.Minute)
	if r := l.Wait(); r.Err != nil {
		b.Error(r.Err)
	}
	if err := l.Unlock(); err != nil {
		b.Error(err)
	}
}

// spread has goroutines share b.N calls of f.
func spread(b *testing.B, goroutines int, f func(g int)) {
	var wg sync.WaitGroup
	b.ResetTimer()
	for g := range goroutines {
		n := b.N / goroutines
		if g < b.N%goroutines {
			n++
		}
		wg.Go(func() {
			for range n {
				f(g)
			}
		})
	}
	wg.Wait()
	b.StopTimer()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "pairs/s")
}
