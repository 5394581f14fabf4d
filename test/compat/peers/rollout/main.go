// Rollout measures how one saturated key is shared while instances with this library run beside instances with redsync
// or bsm/redislock.
//
//	go run ./rollout [-for 1m] [-poll 100ms]
//
// Each instance has one caller, which holds the key for 20 ms and asks for it again at once. redsync has its defaults,
// and bsm/redislock tries every 100 ms; all give up after about 5 s and start again. The rows run at the same time, each
// on a key of its own. It prints a table, and fails if two instances ever hold a key at once.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	bsm "github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
)

const (
	instances = 8
	hold      = 20 * time.Millisecond
	ttl       = 8 * time.Second
	patience  = 5 * time.Second
)

// A locker acquires a key as one instance does.
type locker func(ctx context.Context, key string) (release func(), err error)

var peers = map[string]func(*redis.Client) locker{
	"redsync": func(client *redis.Client) locker {
		rs := redsync.New(goredis.NewPool(client))
		return func(ctx context.Context, key string) (func(), error) {
			m := rs.NewMutex(key)
			return func() { m.Unlock() }, m.LockContext(ctx)
		}
	},
	"bsm/redislock": func(client *redis.Client) locker {
		return func(ctx context.Context, key string) (func(), error) {
			ctx, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			lock, err := bsm.Obtain(ctx, client, key, ttl, &bsm.Options{RetryStrategy: bsm.LinearBackoff(100 * time.Millisecond)})
			return func() { lock.Release(context.Background()) }, err
		}
	},
}

func ours(m *redislock.LockManager) locker {
	return func(ctx context.Context, key string) (func(), error) {
		lock, err := m.Acquire(ctx, key, ttl, redislock.WithWaitTimeout(patience))
		return func() { lock.Unlock() }, err
	}
}

// A side counts what the old instances of a row have done, or the new ones.
type side struct{ acquired, gaveUp atomic.Int64 }

// A row is one fleet on one key.
type row struct {
	peer     string
	events   bool
	upgraded int           // how many instances are new
	poll     time.Duration // of the new ones; 0 if they wait in the queue

	old, new          side
	holders, overlaps atomic.Int64
}

func (r *row) run(ctx context.Context, addr, key string) error {
	opts := []redislock.Option{redislock.WithKeyspaceEvents(redislock.KeyspacePassive), redislock.WithLogger(slog.New(slog.DiscardHandler))}
	if r.poll > 0 {
		opts = append(opts, redislock.WithPolling(r.poll))
	}
	var callers []func()
	for i := range instances {
		client := redis.NewClient(&redis.Options{Addr: addr})
		defer client.Close()
		lock, counts := peers[r.peer](client), &r.old
		if i < r.upgraded {
			m, err := redislock.NewLockManager(client, opts...)
			if err != nil {
				return err
			}
			defer m.Close()
			lock, counts = ours(m), &r.new
		}
		callers = append(callers, func() { r.call(ctx, lock, key, counts) })
	}
	var wg sync.WaitGroup
	for _, caller := range callers {
		wg.Go(caller)
	}
	wg.Wait()
	if n := r.overlaps.Load(); n > 0 {
		return fmt.Errorf("beside %s, two instances held the key at once %d times", r.peer, n)
	}
	return nil
}

func (r *row) call(ctx context.Context, lock locker, key string, counts *side) {
	for ctx.Err() == nil {
		release, err := lock(ctx, key)
		if err != nil {
			if ctx.Err() == nil {
				counts.gaveUp.Add(1)
			}
			continue
		}
		counts.acquired.Add(1)
		if r.holders.Add(1) > 1 {
			r.overlaps.Add(1)
		}
		time.Sleep(hold)
		r.holders.Add(-1)
		release()
	}
}

func (r *row) String() string {
	events, waits := "off", "in line"
	if r.events {
		events = "on"
	}
	if r.poll > 0 {
		waits = fmt.Sprint("every ", r.poll)
	}
	all := r.old.acquired.Load() + r.new.acquired.Load()
	return fmt.Sprintf("| %s | %s | %d of %d | %s | %d | %.1f %% | %d, %d |", r.peer, events, r.upgraded, instances, waits,
		all, 100*float64(r.new.acquired.Load())/float64(all), r.old.gaveUp.Load(), r.new.gaveUp.Load())
}

func main() {
	span := flag.Duration("for", time.Minute, "how long to measure")
	poll := flag.Duration("poll", 100*time.Millisecond, "the interval of WithPolling")
	flag.Parse()
	if *span < time.Second || *poll <= 0 || flag.NArg() > 0 {
		log.Fatal("want -for of a second or more, a positive -poll, and no arguments")
	}
	if err := measure(*span, *poll); err != nil {
		log.Fatal(err)
	}
}

func measure(span, poll time.Duration) error {
	addrs := make(map[bool]string) // by whether keyspace events are on
	for events, flags := range map[bool]string{true: "Kgxe", false: ""} {
		dir, err := os.MkdirTemp("", "redislock-rollout-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		server, err := redisserver.Start(redisserver.Options{Dir: dir, Args: []string{"--notify-keyspace-events", flags}})
		if err != nil {
			return err
		}
		defer server.Kill()
		addrs[events] = server.Addr
	}
	var rows []*row
	for _, peer := range []string{"redsync", "bsm/redislock"} {
		for _, events := range []bool{true, false} {
			for _, upgraded := range []int{1, instances / 2} {
				for _, poll := range []time.Duration{0, poll} {
					rows = append(rows, &row{peer: peer, events: events, upgraded: upgraded, poll: poll})
				}
			}
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), span)
	defer cancel()
	errs := make([]error, len(rows))
	var wg sync.WaitGroup
	for i, r := range rows {
		wg.Go(func() { errs[i] = r.run(ctx, addrs[r.events], fmt.Sprint("key:", i)) })
	}
	wg.Wait()
	fmt.Println("| old instances | keyspace events | new instances | they wait | acquisitions | share of the new | gave up: old, new |")
	fmt.Println("|---|---|---|---|---|---|---|")
	for _, r := range rows {
		fmt.Println(r)
	}
	return errors.Join(errs...)
}
