// Worker exports the records of several tenants in batches, until SIGTERM or Ctrl-C. Start reading in worker.go.
//
// It runs on an embedded miniredis, unless REDIS_URL names a Redis. Processes on the same Redis share the tenants.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	neturl "net/url"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

func main() {
	stop, restore := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(stop, restore) // a second signal ends the process at once
	if err := start(stop, slog.Default()); err != nil {
		log.Fatal(err)
	}
}

func start(stop context.Context, log *slog.Logger) error {
	client, err := connect()
	if err != nil {
		return err
	}
	locks, err := redislock.NewLockManager(client, redislock.WithPrefix("worker:")) // one for each service and environment
	if err != nil {
		return err
	}
	log.Info("started", "pid", os.Getpid(), "redis", client.Options().Addr)
	w := &worker{locks: locks, data: client, log: log, export: export}
	return runAlone(stop, w, []string{"acme", "globex", "initech"})
}

// runAlone runs the worker in a process that has nothing else to stop. The README shows it beside an HTTP server.
func runAlone(stop context.Context, w *worker, tenants []string) error {
	err := w.run(stop, tenants)
	w.log.Info("stopping")
	ctx, cancel := context.WithTimeout(context.Background(), stopTime)
	defer cancel()
	return errors.Join(err, w.locks.Shutdown(ctx))
}

// export stands in for the real work. It always finds 100 more records.
func export(ctx context.Context, tenant string, cursor int64) (int64, error) {
	select {
	case <-time.After(time.Second):
		return cursor + 100, nil
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

// connect returns a client for the Redis at REDIS_URL or, if that is unset, for one embedded in this process.
func connect() (*redis.Client, error) {
	if url := os.Getenv("REDIS_URL"); url != "" {
		options, err := redis.ParseURL(url)
		if _, malformed := errors.AsType[*neturl.Error](err); malformed { // it quotes the URL, with its password
			return nil, errors.New("REDIS_URL: not a valid URL")
		}
		if err != nil {
			return nil, fmt.Errorf("REDIS_URL: %w", err)
		}
		return redis.NewClient(options), nil
	}
	if strconv.IntSize < 64 {
		return nil, errors.New("on a 32-bit system, the embedded Redis would cut fencing tokens short: set REDIS_URL to a real one")
	}
	server, err := miniredis.Run()
	if err != nil {
		return nil, err
	}
	server.ClockTTL(true) // leases end as time goes by
	return redis.NewClient(&redis.Options{Addr: server.Addr()}), nil
}
