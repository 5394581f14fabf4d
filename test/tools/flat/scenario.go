package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
)

// A scenario is a set-up of Redis and of the managers.
type scenario struct {
	cluster, quorum bool
	hangs           bool // one server is frozen all the while
	args            []string
	options         []redislock.Option
}

var scenarios = map[string]scenario{
	"single":       {},
	"no-config":    {args: []string{"--rename-command", "CONFIG", ""}},
	"polling":      {options: []redislock.Option{redislock.WithPolling(50 * time.Millisecond)}},
	"cluster":      {cluster: true},
	"quorum":       {quorum: true},
	"single-hung":  {hangs: true},
	"cluster-hung": {cluster: true, hangs: true},
	"quorum-hung":  {quorum: true, hangs: true},
}

// A figure is something that must not grow.
type figure struct {
	name   string
	slack  int     // by how much it may differ between two readings
	perOp  float64 // and by how much more for each operation in between
	amount int
}

// run runs n operations and then nine times as many, and compares.
func (s scenario) run(name string, n, rate int) error {
	redis.SetLogger(&logging.VoidLogger{})
	dir, err := os.MkdirTemp("", "flat-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	servers, err := s.startServers(dir)
	for _, server := range servers {
		defer server.Kill()
	}
	if err != nil {
		return err
	}
	var log lineCounter
	var w workload
	for _, m := range []**redislock.LockManager{&w.a, &w.b} {
		if *m, err = s.manager(servers, &log); err != nil {
			return err
		}
	}
	if err := w.a.Do(context.Background(), "first", ttl, work(0)); err != nil {
		return err
	}
	if s.hangs {
		if err := servers[0].Freeze(); err != nil {
			return err
		}
		servers = servers[1:]
	}

	var readings [2][]figure
	var running sync.WaitGroup
	tick, done := time.Tick(time.Second/time.Duration(rate)), 0
	for i, until := range []int{n, 10 * n} {
		for ; done < until; done++ {
			<-tick
			number := done
			running.Go(func() { w.operate(number) })
		}
		if !s.hangs { // what an outage piles up shows only under load
			running.Wait()
			time.Sleep(settle)
		}
		if readings[i], err = read(servers, &log, s.hangs); err != nil {
			return err
		}
	}

	report := fmt.Sprintf("%-13s after %d and %d operations, of which %d succeeded:", name, n, 10*n, w.succeeded.Load())
	for i, first := range readings[0] {
		last := readings[1][i]
		report += fmt.Sprintf(" %s %d, %d;", first.name, first.amount, last.amount)
		if last.amount-first.amount > first.slack+int(first.perOp*float64(9*n)) {
			err = errors.Join(err, fmt.Errorf("%s: %s grew from %d to %d", name, first.name, first.amount, last.amount))
		}
	}
	fmt.Println(strings.TrimSuffix(report, ";"))
	if !s.hangs && w.succeeded.Load() < int64(9*n) {
		err = errors.Join(err, fmt.Errorf("%s: operations fail on a healthy Redis: %v", name, w.failure.Load()))
	}
	return err
}

// settle is how long after the last operation all that it has made must be gone.
const settle = ttl + 2*time.Second

func (s scenario) startServers(dir string) (servers []*redisserver.Server, err error) {
	if s.cluster {
		c, err := redisserver.StartCluster(redisserver.Options{Dir: dir, Args: []string{"--cluster-require-full-coverage", "no"}}, 3, 0)
		if err != nil {
			return nil, err
		}
		return c.Servers, nil
	}
	for len(servers) == 0 || s.quorum && len(servers) < 3 {
		server, err := redisserver.Start(redisserver.Options{Dir: dir, Args: s.args})
		if err != nil {
			return servers, err
		}
		servers = append(servers, server)
	}
	return servers, nil
}

func (s scenario) manager(servers []*redisserver.Server, log *lineCounter) (*redislock.LockManager, error) {
	opts := append([]redislock.Option{
		redislock.WithLogger(slog.New(slog.NewTextHandler(log, nil))), redislock.WithProfile(),
		redislock.WithObserver(redislock.ObserverFunc(func(redislock.Event) {})),
	}, s.options...)
	var addrs []string
	var clients []redis.UniversalClient
	for _, server := range servers {
		addrs, clients = append(addrs, server.Addr), append(clients, redis.NewClient(&redis.Options{Addr: server.Addr}))
	}
	switch {
	case s.cluster:
		return redislock.NewLockManager(redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs}), opts...)
	case s.quorum:
		return redislock.NewQuorumManager(clients, opts...)
	}
	return redislock.NewLockManager(clients[0], opts...)
}

// A lineCounter is a log that only counts.
type lineCounter struct{ atomic.Int64 }

func (c *lineCounter) Write(line []byte) (int, error) {
	c.Add(1)
	return len(line), nil
}

// read takes the figures of this process and of the servers. Under load they vary with the operations in progress.
func read(servers []*redisserver.Server, log *lineCounter, underLoad bool) ([]figure, error) {
	var connections, channels, keys int
	for _, server := range servers {
		ctx, client := context.Background(), redis.NewClient(&redis.Options{Addr: server.Addr})
		pipe := client.Pipeline()
		list, plain, sharded, all := pipe.ClientList(ctx), pipe.PubSubChannels(ctx, "*"), pipe.PubSubShardChannels(ctx, "*"), pipe.Keys(ctx, "*")
		_, err := pipe.Exec(ctx)
		if err := errors.Join(err, client.Close()); err != nil {
			return nil, err
		}
		connections += strings.Count(list.Val(), "\n")
		channels += len(plain.Val()) + len(sharded.Val())
		for _, key := range all.Val() {
			if !isKeptOnPurpose(key) {
				keys++
			}
		}
	}
	runtime.GC()
	runtime.GC()
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	busy := 1
	if underLoad {
		busy = 10
	}
	return []figure{
		{"heap (KiB)", 1000 * busy, 0.1, int(memory.HeapAlloc >> 10)},
		{"goroutines", 30 * busy, 0, runtime.NumGoroutine()},
		{"connections", 20 * len(servers), 0, connections},
		{"channels", 4 * busy, 0, channels},
		{"keys", 10 * busy, 0, keys},
		{"log lines", 50, 0.1, int(log.Load())},
	}, nil
}

// isKeptOnPurpose reports whether a key outlasts its lock for a time that docs/protocol.md states: a fence, of which a
// cluster has one for each slot, the mark of a used handle, or the record of a broken lock.
func isKeptOnPurpose(key string) bool {
	return strings.HasPrefix(key, protocol.FenceKey) ||
		strings.HasPrefix(key, protocol.Reserved+"resumed:") || strings.HasPrefix(key, protocol.Reserved+"broken:")
}
