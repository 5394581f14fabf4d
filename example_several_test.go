package redislock_test

import (
	"context"
	"fmt"
	"time"

	"github.com/redislock/redislock"
)

// Money moves from one account to another. A transfer in the opposite direction at the same moment cannot cause a
// deadlock.
func ExampleLockManager_DoAll() {
	client, closeAll := connect()
	defer closeAll()
	manager, _ := redislock.NewLockManager(client)
	defer manager.Close()

	accounts := []string{"account:7", "account:3"}
	err := manager.DoAll(context.Background(), accounts, 10*time.Second, func(ctx context.Context) error {
		// ctx is cancelled should either lock be lost.
		fmt.Println("transferring")
		return nil
	}, redislock.WithWaitTimeout(time.Second))
	fmt.Println(err)
	// Output:
	// transferring
	// <nil>
}

// Each key has a fencing token of its own, for the storage that it guards.
func ExampleLockManager_LockAll() {
	client, closeAll := connect()
	defer closeAll()
	manager, _ := redislock.NewLockManager(client, redislock.WithPrefix("shop:lock:"))
	defer manager.Close()

	keys := []string{"order:42", "stock:9"}
	lock := manager.LockAll(context.Background(), keys, 10*time.Second)
	defer lock.Unlock()
	if result := lock.Wait(); !result.OK() {
		fmt.Println("none acquired:", result.Err)
		return
	}
	tokens := lock.Tokens() // by the keys in Redis
	for _, key := range keys {
		fmt.Println(key, "fenced:", tokens[manager.Prefix()+key] > 0)
	}
	// Output:
	// order:42 fenced: true
	// stock:9 fenced: true
}
