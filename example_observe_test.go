package redislock_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/redislock/redislock"
)

func ExampleWithObserver() {
	client, closeAll := connect()
	defer closeAll()
	manager, _ := redislock.NewLockManager(client, redislock.WithOwner("billing"), redislock.WithObserver(redislock.ObserverFunc(func(e redislock.Event) {
		fmt.Println(e.Kind, e.Key, e.Err)
	})))

	lock, err := manager.Acquire(context.Background(), "order:42", 30*time.Second)
	if err != nil {
		fmt.Println(err)
		return
	}
	_, _ = manager.TryLock(context.Background(), "order:42", 30*time.Second) // taken
	_ = lock.Unlock()
	_ = manager.Close() // waits until the observer was told of all
	// Output:
	// EventAcquired order:42 <nil>
	// EventFailed order:42 redislock: trylock "order:42": lock not acquired: held by "billing"
	// EventReleased order:42 <nil>
}

func ExampleLockManager_Stats() {
	client, closeAll := connect()
	defer closeAll()
	const prefix = "shop:lock:"
	manager, _ := redislock.NewLockManager(client, redislock.WithPrefix(prefix), redislock.WithClass(func(key string) string {
		class, _, _ := strings.Cut(strings.TrimPrefix(key, prefix), ":") // "order" of "shop:lock:order:42"
		return class
	}))
	defer manager.Close()

	lock, err := manager.Acquire(context.Background(), "order:42", 30*time.Second)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer lock.Unlock()
	stats := manager.Stats()
	fmt.Println("held:", stats.Held, "lost:", stats.Expired+stats.TakenAway)
	fmt.Println("orders held:", stats.Classes["order"].Held)
	// Output:
	// held: 1 lost: 0
	// orders held: 1
}

// The log names the holder that keeps others waiting.
func ExampleWithSlowWait() {
	client, closeAll := connect()
	defer closeAll()
	warnings := slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{Level: slog.LevelWarn, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.MessageKey || a.Key == "key" || a.Key == "place" {
			return a
		}
		return slog.Attr{} // who has the key, and for how long: other each time
	}})
	manager, _ := redislock.NewLockManager(client, redislock.WithOwner("billing"),
		redislock.WithLogger(slog.New(warnings)), redislock.WithSlowWait(2*time.Second))
	defer manager.Close()

	lock, err := manager.Acquire(context.Background(), "order:42", 30*time.Second)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer lock.Unlock()
	_, err = manager.Acquire(context.Background(), "order:42", 30*time.Second, redislock.WithWaitTimeout(4*time.Second))
	fmt.Println(err)
	// Output:
	// msg="redislock: a caller has waited a long time" key=order:42 place=1
	// redislock: acquire "order:42": lock not acquired: its turn did not come within 4s: held by "billing", place 1 in the queue
}
