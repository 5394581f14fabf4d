package adaptertest

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// RequireOneRunASecond starts five instances of a program that prints "reporting" in a job that is due every second. It
// fails the test if the job runs more often than that.
func RequireOneRunASecond(t *testing.T, program *redistest.Program, env ...string) {
	t.Helper()
	const job = "reporting"
	site, began := redistest.Start(t), time.Now()
	runs := program.StartFive(site.Addr, "", env...)
	redistest.Await(job, 1, runs...)
	time.Sleep(3 * time.Second)
	redistest.Await(job, 2, runs...)
	output := redistest.Output(runs...)
	if ran, due := strings.Count(output, job), int(time.Since(began).Seconds())+2; ran > due {
		t.Errorf("the job ran %d times, and was due at most %d times:\n%s", ran, due, output)
	}
}

// ReadmePrefix is the prefix of the programs in the adapters' READMEs.
const ReadmePrefix = "shop:prod:locks:"

// RequireAllRunsOfTwoServices takes a program as RequireOneRunASecond does, and starts two instances each of two services
// on the Redis at addr. The variable SERVICE is 1 or 2. It fails the test unless both services get a run each second.
func RequireAllRunsOfTwoServices(t *testing.T, program *redistest.Program, addr string, env ...string) {
	t.Helper()
	start := func(service string) []*redistest.Run {
		env := append([]string{"SERVICE=" + service}, env...)
		return []*redistest.Run{program.Start(addr, "", env...), program.Start(addr, "", env...)}
	}
	ran := func(service []*redistest.Run) int { return strings.Count(redistest.Output(service...), "reporting") }
	first, second := start("1"), start("2")
	for range 20 { // a busy machine may skip a run, but services that share their runs never get all
		began, ofFirst, ofSecond := time.Now(), ran(first), ran(second)
		time.Sleep(3 * time.Second)
		if min(ran(first)-ofFirst, ran(second)-ofSecond) >= int(time.Since(began).Seconds()) {
			return
		}
	}
	t.Errorf("the services got %d and %d runs in a minute:\n%s", ran(first), ran(second), redistest.Output(slices.Concat(first, second)...))
}

// Guarded gives a test in fake time instances with a restart guard, on a Redis in memory whose replication id is an
// imitation. The first pause begins with the first instance. failOver imitates a failover that keeps all keys.
func Guarded(t *testing.T, maxTTL time.Duration) (another Instances, failOver func()) {
	t.Helper()
	memory := miniredis.NewMiniRedis()
	memory.ClockTTL(true)
	client := redis.NewClient(&redis.Options{
		Addr:                     "127.0.0.1:6379", // never dialed
		Dialer:                   func(context.Context, string, string) (net.Conn, error) { return memory.Dial() },
		PoolSize:                 1000,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})
	t.Cleanup(func() {
		_ = client.Close()
		time.Sleep(time.Minute) // a client's goroutines briefly outlive it
		memory.Close()
	})
	if err := client.Ping(t.Context()).Err(); err != nil { // starts the server
		t.Fatal(err)
	}
	var history atomic.Int64
	memory.Server().SetPreHook(func(peer *server.Peer, command string, args ...string) bool {
		asked := command == "INFO" && slices.Equal(args, []string{"replication"})
		if asked {
			peer.WriteBulk(fmt.Sprintf("role:master\r\nmaster_replid:%x\r\n", history.Load()))
		}
		return asked
	})
	return func(opts ...redislock.Option) *redislock.LockManager {
		return Manager(t, client, append(opts, redislock.WithRestartGuard(maxTTL), redislock.WithLogger(slog.New(slog.DiscardHandler)))...)
	}, func() { history.Add(1) }
}
