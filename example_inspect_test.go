package redislock_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redislock/redislock"
)

// A caller that finds a key taken learns who holds it.
func ExampleHeldError() {
	client, closeAll := connect()
	defer closeAll()
	billing, _ := redislock.NewLockManager(client, redislock.WithOwner("billing"))
	defer billing.Close()

	lock, _ := billing.Acquire(context.Background(), "order:42", 30*time.Second)
	defer lock.Unlock()
	_, err := billing.TryLock(context.Background(), "order:42", 30*time.Second)
	var held *redislock.HeldError
	if errors.As(err, &held) && len(held.Info.Holders) > 0 {
		holder := held.Info.Holders[0]
		fmt.Println(holder.Owner, "has it for less than", holder.Left.Round(30*time.Second))
	}
	// Output: billing has it for less than 30s
}

func ExampleLockManager_Inspect() {
	client, closeAll := connect()
	defer closeAll()
	manager, _ := redislock.NewLockManager(client, redislock.WithOwner("billing"))
	defer manager.Close()

	lock, _ := manager.Acquire(context.Background(), "order:42", 30*time.Second)
	info, err := manager.Inspect(context.Background(), "order:42")
	if err != nil {
		panic(err)
	}
	fmt.Println(info.Mode, info.Holders[0].Owner, info.QueueLen)
	lock.Unlock()
	info, _ = manager.Inspect(context.Background(), "order:42")
	fmt.Println("free:", info.Free)
	// Output:
	// exclusive billing 0
	// free: true
}

func ExampleLockManager_Locks() {
	client, closeAll := connect()
	defer closeAll()
	manager, _ := redislock.NewLockManager(client, redislock.WithOwner("billing"))
	defer manager.Close()

	lock, _ := manager.Acquire(context.Background(), "order:42", 30*time.Second)
	defer lock.Unlock()
	for info, err := range manager.Locks(context.Background(), "order:*") {
		if err != nil {
			fmt.Println(err) // of one server; the others follow
			continue
		}
		fmt.Println(info.Key, info.Holders[0].Owner)
	}
	// Output: order:42 billing
}
