package cronlock_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"

	cronlock "github.com/redislock/redislock/adapters/cron"
)

func TestMain(m *testing.M) { redistest.Main(m, serve) }

// jobs are planned at the same times, so many runs need less time.
const jobs = 10

// serve is an instance whose clock is ahead by what the first line says. Each further line
// names the first and the last second at which its jobs are planned; it answers with the
// number of runs that took place here.
func serve(addr string, lines *bufio.Scanner, out io.Writer) error {
	lines.Scan()
	ahead, err := time.ParseDuration(lines.Text())
	if err != nil {
		return err
	}
	locks, err := redislock.NewLockManager(redis.NewClient(&redis.Options{Addr: addr}))
	if err != nil {
		return err
	}
	fmt.Fprintln(out, "ready")
	for lines.Scan() {
		var planned seconds
		if _, err := fmt.Sscan(lines.Text(), &planned.first, &planned.last); err != nil {
			return err
		}
		var ran atomic.Int32
		c := cron.New()
		instance, err := cronlock.New(context.Background(), c, locks, cron.DiscardLogger)
		if err != nil {
			return err
		}
		for n := range jobs {
			instance.ScheduleAhead(ahead, "job-"+strconv.Itoa(n), planned, func(context.Context) { ran.Add(1) })
		}
		c.Start()
		time.Sleep(time.Until(time.Unix(planned.last+1, 0)))
		<-c.Stop().Done()
		fmt.Fprintln(out, ran.Load())
	}
	return lines.Err()
}

// seconds is a schedule of each second from the first to the last.
type seconds struct{ first, last int64 }

func (s seconds) Next(t time.Time) time.Time {
	next := max(t.Unix()+1, s.first)
	if next > s.last {
		return time.Time{}
	}
	return time.Unix(next, 0)
}

// Redis still knows which runs have begun, by a key for each.
func TestOneOfThreeProcessesRunsEachJob(t *testing.T) {
	server := redistest.Start(t)
	client := redis.NewClient(&redis.Options{Addr: server.Addr})
	defer client.Close()
	var all []*redistest.Process
	for i := range 3 {
		instance := server.StartProcess()
		instance.Tell(time.Duration(i) * 100 * time.Millisecond)
		require.Equal(t, "ready", instance.Hear())
		all = append(all, instance)
	}
	ticks, again := redistest.Rounds(t, 2), 0
	for left := ticks; left > 0; {
		require.NoError(t, client.FlushDB(t.Context()).Err())
		planned := min(left, 10)
		first := time.Now().Unix() + 2
		ran := redistest.Sum(all, fmt.Sprint(first, " ", first+int64(planned)-1))
		known, err := client.Keys(t.Context(), "job-*@*").Result()
		require.NoError(t, err)
		inTime := time.Since(time.Unix(first, 0)) < 50*time.Second // Redis forgets after a minute
		if inTime {
			require.LessOrEqual(t, ran, len(known), "a job has run twice")
		}
		if inTime && ran == planned*jobs {
			left -= planned
			continue
		}
		// Cron leaves out what is due while the machine stands still for a second, and the adapter what
		// Redis does not answer.
		again++
		require.Less(t, again, 10, "runs are missing")
	}
	t.Logf("%d runs were planned, and each took place once; %d times runs were left out, and all began anew", ticks*jobs, again)
}
