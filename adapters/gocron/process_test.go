package gocronlock_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/jonboulle/clockwork"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"

	gocronlock "github.com/redislock/redislock/adapters/gocron"
)

func TestMain(m *testing.M) { redistest.Main(m, serve) }

// serve is an instance whose clock goes on by a minute with each line that it reads. It
// answers whether the job has run. Its clock begins with what the first line says.
func serve(addr string, lines *bufio.Scanner, out io.Writer) error {
	lines.Scan()
	begin, err := time.Parse(time.RFC3339Nano, lines.Text())
	if err != nil {
		return err
	}
	manager, err := redislock.NewLockManager(redis.NewClient(&redis.Options{Addr: addr}))
	if err != nil {
		return err
	}
	locker, err := gocronlock.NewLocker(manager, time.Minute)
	if err != nil {
		return err
	}
	told := telling{locker, make(chan string)}
	clock := clockwork.NewFakeClockAt(begin)
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedLocker(told), gocron.WithClock(clock), gocron.WithLocation(time.UTC))
	if err != nil {
		return err
	}
	if _, err := scheduler.NewJob(everyMinute, gocron.NewTask(func() {}), gocron.WithName("report")); err != nil {
		return err
	}
	scheduler.Start()
	for lines.Scan() {
		if err := clock.BlockUntilContext(context.Background(), 1); err != nil { // until the next run is planned
			return err
		}
		clock.Advance(time.Minute)
		fmt.Fprintln(out, <-told.outcomes)
	}
	return lines.Err()
}

// telling tells what comes of each run, once its lock is released: gocron's listeners are told
// before that.
type telling struct {
	gocron.Locker
	outcomes chan string
}

func (l telling) Lock(ctx context.Context, name string) (gocron.Lock, error) {
	lock, err := l.Locker.Lock(ctx, name)
	if err != nil {
		l.outcomes <- err.Error()
		return nil, err
	}
	return tellingLock{lock, l.outcomes}, nil
}

type tellingLock struct {
	gocron.Lock
	outcomes chan string
}

func (l tellingLock) Unlock(ctx context.Context) error {
	err := l.Lock.Unlock(ctx)
	l.outcomes <- "ran"
	return err
}

// Half of the times the instances come to a run together; else each comes when the one
// before has done it.
func TestOneOfThreeProcessesRunsTheJob(t *testing.T) {
	server := redistest.Start(t)
	client := redis.NewClient(&redis.Options{Addr: server.Addr})
	defer client.Close()
	begin := time.Date(2026, 12, 18, 9, 0, 30, 0, time.UTC)
	var all []*redistest.Process
	for i := range 3 {
		instance := server.StartProcess()
		instance.Tell(begin.Add(time.Duration(i) * 100 * time.Millisecond).Format(time.RFC3339Nano))
		all = append(all, instance)
	}
	for n := range 1000 {
		rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		var outcomes []string
		if n%2 == 0 {
			for _, i := range all {
				i.Tell("")
			}
			for _, i := range all {
				outcomes = append(outcomes, i.Hear())
			}
		} else {
			for _, i := range all {
				i.Tell("")
				outcomes = append(outcomes, i.Hear())
			}
			require.Equal(t, "ran", outcomes[0])
		}
		ran := 0
		for _, outcome := range outcomes {
			if outcome == "ran" {
				ran++
			} else {
				require.Contains(t, outcome, redislock.ErrNotAcquired.Error())
			}
		}
		require.Equal(t, 1, ran, "run %d: %v", n, outcomes)
		require.NoError(t, client.Del(t.Context(), "report:started").Err()) // as if the shortest hold were over
	}
	t.Log("1000 runs were planned, and each took place once")
}
