package redislock_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

// Only one process sends the report, even if sending takes no time and another process's clock is a few seconds behind.
func ExampleWithMinHold() {
	client, closeAll := connect()
	defer closeAll()
	manager, _ := redislock.NewLockManager(client)
	defer manager.Close()

	for range 2 { // processes
		ran, err := manager.TryDo(context.Background(), "report", 30*time.Second, func(context.Context) error {
			fmt.Println("sending the report")
			return nil
		}, redislock.WithAutoRenew(time.Hour), redislock.WithMinHold(30*time.Second))
		fmt.Println(ran, err)
	}
	// Output:
	// sending the report
	// true <nil>
	// false <nil>
}

// The price list takes long to put together. When it expires, one process does that, and
// all others wait for it.
func ExampleOnce() {
	client, closeAll := connect()
	defer closeAll()
	manager, _ := redislock.NewLockManager(client)
	defer manager.Close()
	ctx := context.Background()

	get := func(ctx context.Context) (string, bool, error) {
		prices, err := client.Get(ctx, "cache:prices").Result()
		if errors.Is(err, redis.Nil) {
			return "", false, nil
		}
		return prices, err == nil, err
	}
	load := func(ctx context.Context) (string, error) {
		fmt.Println("asking all suppliers")
		prices := "apples 3, pears 4"
		return prices, client.Set(ctx, "cache:prices", prices, time.Minute).Err()
	}
	for range 2 {
		prices, err := redislock.Once(ctx, manager, "load:prices", 10*time.Second, get, load)
		fmt.Println(prices, err)
	}
	// Output:
	// asking all suppliers
	// apples 3, pears 4 <nil>
	// apples 3, pears 4 <nil>
}

// One process locks the account and leaves the work to another, which gets the handle with
// the job.
func ExampleLockManager_Resume() {
	client, closeAll := connect()
	defer closeAll()
	web, _ := redislock.NewLockManager(client)
	defer web.Close()
	worker, _ := redislock.NewLockManager(client) // in another process, with its own client
	defer worker.Close()
	ctx := context.Background()

	lock, _ := web.Acquire(ctx, "account:42", 30*time.Second)
	defer lock.Unlock() // which does nothing once the lock is detached
	job := lock.Handle()
	fmt.Println(lock.Detach())

	for range 2 { // the job is delivered twice
		resumed, err := worker.Resume(ctx, job, 30*time.Second)
		if err != nil {
			fmt.Println("the handle is used up:", errors.Is(err, redislock.ErrNotHeld))
			continue
		}
		defer resumed.Unlock()
		fmt.Println("working on", resumed.Key())
	}
	// Output:
	// <nil>
	// working on account:42
	// the handle is used up: true
}
