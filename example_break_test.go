package redislock_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redislock/redislock"
)

// A long job lets others have the lock as soon as somebody waits for it.
func ExampleLock_Contended() {
	client, closeAll := connect()
	defer closeAll()
	manager, _ := redislock.NewLockManager(client)
	defer manager.Close()
	ctx := context.Background()

	lock, _ := manager.Acquire(ctx, "catalogue", 30*time.Second, redislock.WithAutoRenew(redislock.UntilUnlock))
	editor := manager.Lock(ctx, "catalogue", 30*time.Second) // in another process, say
	select {
	case <-lock.Contended():
		fmt.Println("somebody waits")
	case <-time.After(time.Minute):
		fmt.Println("all is exported")
	}
	lock.Unlock()
	fmt.Println("the editor has it:", editor.Wait().OK())
	editor.Unlock()
	// Output:
	// somebody waits
	// the editor has it: true
}

// An operator takes the lock away from a job that hangs.
func ExampleLockManager_Break() {
	client, closeAll := connect()
	defer closeAll()
	jobs, _ := redislock.NewLockManager(client, redislock.WithOwner("jobs"))
	defer jobs.Close()
	operator, _ := redislock.NewLockManager(client, redislock.WithOwner("alice")) // in another process, with its own client
	defer operator.Close()
	ctx := context.Background()

	job, _ := jobs.Acquire(ctx, "report", 30*time.Second)
	info, _ := operator.Inspect(ctx, "report")
	holder := info.Holders[0]
	fmt.Println("held for another", holder.Left.Round(30*time.Second))
	fmt.Println(operator.Break(ctx, "report", holder.ID, redislock.WithReason("it hangs")))
	<-job.Done()
	fmt.Println(job.Err())
	fmt.Println(errors.Is(operator.Break(ctx, "report", holder.ID), redislock.ErrNotHeld))
	// Output:
	// held for another 30s
	// <nil>
	// redislock: acquire "report": lock lost: lock broken: by "alice": it hangs
	// true
}

// Locks reports keys with the prefix, and Break takes them without it.
func ExampleLockManager_Prefix() {
	client, closeAll := connect()
	defer closeAll()
	manager, _ := redislock.NewLockManager(client, redislock.WithPrefix("shop:lock:"))
	defer manager.Close()
	ctx := context.Background()

	_, _ = manager.Acquire(ctx, "order:42", 30*time.Second)
	for info, err := range manager.Locks(ctx, "order:*") {
		if err == nil && len(info.Holders) > 0 {
			err = manager.Break(ctx, strings.TrimPrefix(info.Key, manager.Prefix()), info.Holders[0].ID)
		}
		fmt.Println(info.Key, err)
	}
	// Output: shop:lock:order:42 <nil>
}

// A new version of a service takes over from the old one, ahead of all waiters.
func ExampleWithSteal() {
	client, closeAll := connect()
	defer closeAll()
	old, _ := redislock.NewLockManager(client, redislock.WithOwner("v1"))
	defer old.Close()
	next, _ := redislock.NewLockManager(client, redislock.WithOwner("v2")) // in another process, with its own client
	defer next.Close()
	ctx := context.Background()

	held, _ := old.Acquire(ctx, "printer", 30*time.Second)
	_, err := next.TryLock(ctx, "printer", 30*time.Second)
	var taken *redislock.HeldError
	if errors.As(err, &taken) && len(taken.Info.Holders) > 0 {
		lock, err := next.Acquire(ctx, "printer", 30*time.Second, redislock.WithSteal(taken.Info.Holders[0].ID))
		fmt.Println("taken over:", err)
		defer lock.Unlock()
	}
	<-held.Done()
	fmt.Println(errors.Is(held.Err(), redislock.ErrBroken))
	// Output:
	// taken over: <nil>
	// true
}
