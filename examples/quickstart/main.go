// Quickstart shows several callers that want the same key and get it one after another, in order of arrival.
//
// It runs on an embedded miniredis, unless REDIS_URL names a Redis. Started twice
// at once on the same Redis, the two processes share one line.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	neturl "net/url"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

const (
	callers = 5
	rounds  = 2
	ttl     = 10 * time.Second
)

func main() {
	log.SetFlags(0)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	client, where, err := connect()
	if err != nil {
		return err
	}

	manager, err := redislock.NewLockManager(client, redislock.WithPrefix("quickstart:"))
	if err != nil {
		return err
	}
	defer manager.Close()

	fmt.Printf("process %d on %s\n", os.Getpid(), where)
	fmt.Println("time          process  caller  fencing token     waited")
	var wg sync.WaitGroup
	failures := make([]error, callers)
	for caller := 1; caller <= callers; caller++ {
		wg.Go(func() {
			for range rounds {
				if err := work(ctx, manager, caller); err != nil {
					failures[caller-1] = fmt.Errorf("caller %d: %w", caller, err)
					return
				}
			}
		})
	}
	wg.Wait()
	return errors.Join(failures...)
}

// work waits for the caller's turn, does some work, and releases the lock.
func work(ctx context.Context, manager *redislock.LockManager, caller int) error {
	lock := manager.Lock(ctx, "work", ttl)
	defer lock.Unlock()
	result := lock.Wait()
	if !result.OK() {
		return result.Err
	}
	fmt.Printf("%s  %7d  %6d  %d  %6d ms\n", time.Now().Format("15:04:05.000"), os.Getpid(), caller,
		result.Token, result.Waited.Milliseconds())
	time.Sleep(100 * time.Millisecond) // nobody else is at it now
	return nil
}

// connect returns a client for the Redis at REDIS_URL or, if that is unset, for one embedded in this process.
func connect() (*redis.Client, string, error) {
	if url := os.Getenv("REDIS_URL"); url != "" {
		options, err := redis.ParseURL(url)
		if _, malformed := errors.AsType[*neturl.Error](err); malformed { // it quotes the URL, with its password
			return nil, "", errors.New("REDIS_URL: not a valid URL")
		}
		if err != nil {
			return nil, "", fmt.Errorf("REDIS_URL: %w", err)
		}
		return redis.NewClient(options), options.Addr, nil
	}
	if strconv.IntSize < 64 {
		return nil, "", errors.New("on a 32-bit system, the embedded Redis would cut fencing tokens short: set REDIS_URL to a real one")
	}
	server, err := miniredis.Run()
	if err != nil {
		return nil, "", err
	}
	server.ClockTTL(true) // leases end as time goes by
	return redis.NewClient(&redis.Options{Addr: server.Addr()}), "an embedded miniredis (set REDIS_URL for a real Redis)", nil
}
