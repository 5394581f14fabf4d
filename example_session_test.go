package redislock_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/redislock/redislock"
)

// Two requests lock the same two accounts in opposite order. One of them gives way.
func ExampleLockManager_Session() {
	client, closeAll := connect()
	defer closeAll()
	manager, _ := redislock.NewLockManager(client, redislock.WithDeadlockTimeout(50*time.Millisecond))
	defer manager.Close()

	var both sync.WaitGroup
	both.Add(2)
	transfer := func(from, to string) error {
		ctx := manager.Session(context.Background())
		first, err := manager.Acquire(ctx, from, 30*time.Second)
		if err != nil {
			return err
		}
		defer first.Unlock()
		both.Done()
		both.Wait() // until the other one has its first account too
		second, err := manager.Acquire(ctx, to, 30*time.Second)
		if err != nil {
			return err
		}
		defer second.Unlock()
		return nil
	}
	outcomes := make(chan error, 2)
	go func() { outcomes <- transfer("anna", "ben") }()
	go func() { outcomes <- transfer("ben", "anna") }()
	failed, other := <-outcomes, <-outcomes
	if failed == nil { // they may end in either order
		failed, other = other, failed
	}
	fmt.Println(errors.Is(failed, redislock.ErrDeadlock))
	fmt.Println(other)
	// Output:
	// true
	// <nil>
}

// A function locks a key that its caller may already hold.
func ExampleWithReentry() {
	client, closeAll := connect()
	defer closeAll()
	manager, _ := redislock.NewLockManager(client)
	defer manager.Close()

	ship := func(ctx context.Context) error {
		return manager.Do(ctx, "order:7", 30*time.Second, func(ctx context.Context) error {
			fmt.Println("shipped")
			return nil
		}, redislock.WithReentry())
	}
	err := manager.Do(context.Background(), "order:7", 30*time.Second, func(ctx context.Context) error {
		fmt.Println("paid")
		return ship(ctx)
	})
	fmt.Println(err)
	// Output:
	// paid
	// shipped
	// <nil>
}
