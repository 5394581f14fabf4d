//go:build !format0

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/redislock/redislock"
)

func init() {
	modes["use"] = func(args []string) {
		for _, name := range args {
			features[name]()
		}
		check(manager.Close())
	}
	modes["obey-guarded"] = func(args []string) {
		manager = must(redislock.NewLockManager(client, redislock.WithPrefix("app:"), redislock.WithRestartGuard(lease)))
		obey(args)
	}
}

// features each use a part of the library, and panic unless it works.
var features = map[string]func(){
	"handover": func() {
		other := newManager()
		holder := must(manager.Acquire(ctx, "handover", lease/2, redislock.WithAutoRenew(lease)))
		_, err := other.TryLock(ctx, "handover", lease)
		is(err, redislock.ErrNotAcquired)
		line := []*redislock.Lock{other.Lock(ctx, "handover", lease), other.Lock(ctx, "handover", lease)}
		awaitWaiters("handover", 2)
		is(manager.Lock(ctx, "handover", lease, redislock.WithWaitTimeout(100*time.Millisecond)).Wait().Err, redislock.ErrNotAcquired)
		check(holder.Extend(ctx, lease))
		check(holder.Unlock())
		for _, next := range line {
			serve(next)
		}
		check(other.Close())
	},
	"expiry": func() {
		check(client.Set(ctx, "app:expiry", "of another program", 300*time.Millisecond).Err())
		serve(manager.Lock(ctx, "expiry", lease))
	},
	"crowd": func() {
		var all sync.WaitGroup
		for i := range 100 {
			all.Go(func() { serve(manager.Lock(ctx, fmt.Sprint("crowd", i%25), lease)) })
		}
		all.Wait()
	},
	"options": func() {
		for i, option := range []redislock.LockOption{
			redislock.WithValue("mine"), redislock.WithLinger(time.Millisecond), redislock.WithMinHold(time.Millisecond), redislock.WithReentry(),
		} {
			serve(manager.Lock(ctx, fmt.Sprint("options", i), lease, option))
			serve(manager.Lock(ctx, fmt.Sprint("options", i), lease))
		}
	},
	"readers": func() {
		lock := must(manager.TryRLock(ctx, "readers", lease))
		check(lock.TryUpgrade(ctx))
		check(lock.Downgrade(ctx))
		writer := newManager().Lock(ctx, "readers", lease)
		awaitWaiters("readers", 1)
		reader := manager.RLock(ctx, "readers", lease)
		check(lock.Extend(ctx, 2*lease))
		check(lock.Unlock())
		serve(writer)
		serve(reader)
	},
	"permits": func() {
		permits := manager.Semaphore("permits", 2)
		check(permits.SetLimit(ctx, 3))
		held := must(permits.Acquire(ctx, 3, lease))
		var waiter sync.WaitGroup
		waiter.Go(func() { serve(must(permits.Acquire(ctx, 1, lease))) })
		awaitWaiters("permits", 1)
		check(held.Unlock())
		waiter.Wait()
		check(permits.SetLimit(ctx, 0))
	},
	"several": func() { serve(manager.LockAll(manager.Session(ctx), []string{"one", "two"}, lease)) },
	"handles": func() {
		lock := must(manager.Acquire(ctx, "handles", lease))
		check(lock.Detach())
		serve(must(manager.Resume(ctx, lock.Handle(), lease)))
	},
	"break": func() {
		lock := must(newManager().Acquire(ctx, "break", lease))
		check(manager.Break(ctx, "break", must(manager.Inspect(ctx, "break")).Holders[0].ID))
		serve(manager.Lock(ctx, "break", lease))
		is(lock.Extend(ctx, lease), redislock.ErrNotHeld)
	},
	"notes": func() {
		must(manager.Acquire(ctx, "notes", lease, redislock.WithNote(map[string]string{"job": "backup"})))
		until(func() bool { return must(manager.Inspect(ctx, "notes")).Holders[0].Note["job"] == "backup" })
	},
	"leaders": func() { lead("leaders") },
	"listing": func() {
		must(manager.Acquire(ctx, "listing", lease))
		for info, err := range manager.Locks(ctx, "*listing*") {
			if check(err); !info.Free {
				return
			}
		}
		panic("the lock is not listed")
	},
	"guard": func() {
		guarded := must(redislock.NewLockManager(client, redislock.WithPrefix("app:"), redislock.WithRestartGuard(lease)))
		_, err := guarded.TryLock(ctx, "guard", lease)
		is(err, redislock.ErrNotAcquired) // the pause has just begun
		check(guarded.Close())
	},
	"long line": func() {
		must(manager.Acquire(ctx, "long", lease))
		other := newManager()
		for range 120 {
			other.Lock(ctx, "long", lease)
		}
		until(func() bool { return must(manager.Inspect(ctx, "long")).QueueLen == 120 })
		check(other.Close())
	},
}

func is(err, want error) {
	if !errors.Is(err, want) {
		panic(fmt.Sprintf("got %v, want %v", err, want))
	}
}

func serve(lock *redislock.Lock) {
	check(lock.Wait().Err)
	check(lock.Unlock())
}

// until waits for a condition. The test ends a process that waits too long.
func until(condition func() bool) {
	for !condition() {
		time.Sleep(5 * time.Millisecond)
	}
}

func awaitWaiters(key string, n int) {
	until(func() bool {
		return len(must(client.ZRange(ctx, "redislock:queue:{app:"+key+"}", 0, -1).Result())) == n
	})
}

// lead returns when this process is known as the leader.
func lead(key string) {
	go manager.Lead(ctx, key, lease, func(ctx context.Context) error {
		<-ctx.Done()
		return nil
	}, redislock.WithProclaim("10.0.0.1:80"))
	until(func() bool {
		leader, err := manager.Leader(ctx, key)
		return !errors.Is(err, redislock.ErrNoLeader) && must(leader, err).Value != ""
	})
}
