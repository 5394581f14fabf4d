package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock"
)

const ttl = 5 * time.Second

// A workload is two managers that use every feature, each time on a new key.
type workload struct {
	a, b      *redislock.LockManager
	succeeded atomic.Int64
	failure   atomic.Value // the text of the last one
}

// ballast is what a request's context carries, so that a context that is kept shows in the heap.
type ballast [8 << 10]byte

// operate runs the operation with the given number. One that the managers do not support counts as done.
func (w *workload) operate(number int) {
	ctx, cancel := context.WithTimeout(context.WithValue(context.Background(), w, new(ballast)), 4*time.Second)
	defer cancel()
	i := number % len(operations)
	err := operations[i](ctx, w.a, w.b, fmt.Sprint("order:", number))
	if err == nil || errors.Is(err, redislock.ErrInvalidArgument) {
		w.succeeded.Add(1)
	} else {
		w.failure.Store(fmt.Sprintf("operation %d: %v", i, err))
	}
}

func work(d time.Duration) func(context.Context) error {
	return func(context.Context) error {
		time.Sleep(d)
		return nil
	}
}

type manager = *redislock.LockManager

var operations = []func(ctx context.Context, a, b manager, key string) error{
	func(ctx context.Context, a, _ manager, key string) error { return a.Do(ctx, key, time.Hour, work(0)) },
	func(ctx context.Context, a, _ manager, key string) error { // long enough to be watched and renewed
		return a.Do(ctx, key, ttl, work(2500*time.Millisecond), redislock.WithAutoRenew(time.Minute))
	},
	func(ctx context.Context, a, _ manager, key string) error {
		return a.Do(ctx, key, ttl, work(30*time.Millisecond), redislock.WithNote(map[string]string{"job": key}))
	},
	func(ctx context.Context, a, _ manager, key string) error {
		return errors.Join(a.Do(ctx, key, ttl, work(0), redislock.WithLinger(time.Millisecond)), a.Do(ctx, key, ttl, work(0)))
	},
	func(ctx context.Context, a, _ manager, key string) error {
		return a.Do(ctx, key, ttl, work(0), redislock.WithMinHold(time.Second))
	},
	func(ctx context.Context, a, b manager, key string) error { // handovers, in memory too
		return a.Do(ctx, key, ttl, func(inner context.Context) error {
			waiters := []*redislock.Lock{b.Lock(ctx, key, ttl), b.Lock(ctx, key, ttl), b.Lock(ctx, key, ttl), b.Lock(ctx, key, ttl)}
			holder := redislock.FromContext(inner)
			holder.Contended()
			time.Sleep(40 * time.Millisecond)
			err := holder.Unlock()
			for _, l := range waiters {
				err = errors.Join(err, l.Wait().Err, l.Unlock())
			}
			return err
		})
	},
	func(ctx context.Context, a, b manager, key string) error { // a refusal and a wait in vain
		return a.Do(ctx, key, ttl, func(context.Context) error {
			_, refused := b.TryLock(ctx, key, ttl)
			_, late := b.Acquire(ctx, key, ttl, redislock.WithWaitTimeout(50*time.Millisecond))
			return errors.Join(expect(refused, redislock.ErrNotAcquired), expect(late, redislock.ErrNotAcquired))
		})
	},
	func(ctx context.Context, a, _ manager, key string) error { // never unlocked
		_, err := a.Acquire(ctx, key, 2500*time.Millisecond)
		return err
	},
	func(ctx context.Context, a, b manager, key string) error {
		return a.RDo(ctx, key, ttl, func(context.Context) error { return b.RDo(ctx, key, ttl, work(0)) })
	},
	func(ctx context.Context, a, _ manager, key string) error {
		return a.Semaphore(key, 3).Do(ctx, 2, ttl, work(0))
	},
	func(ctx context.Context, a, _ manager, key string) error {
		return a.DoAll(ctx, []string{key, key + ":other"}, ttl, work(0))
	},
	func(ctx context.Context, a, _ manager, key string) error {
		return a.Do(a.Session(ctx), key, ttl, func(ctx context.Context) error { return a.Do(ctx, key, ttl, work(0), redislock.WithReentry()) })
	},
	func(ctx context.Context, a, _ manager, key string) error {
		return a.Lead(ctx, key, time.Second, work(0))
	},
	func(ctx context.Context, a, b manager, key string) error {
		l, err := a.Acquire(ctx, key, ttl)
		if err != nil {
			return err
		}
		defer l.Unlock()
		if err := l.Detach(); err != nil {
			return err
		}
		resumed, err := b.Resume(ctx, l.Handle(), ttl)
		return errors.Join(err, resumed.Unlock())
	},
	func(ctx context.Context, a, b manager, key string) error {
		l, err := a.Acquire(ctx, key, ttl)
		defer l.Unlock()
		info, unknown := b.Inspect(ctx, key)
		if err = errors.Join(err, unknown); err != nil || len(info.Holders) == 0 {
			return errors.Join(err, errors.New("no holder was found"))
		}
		return b.Break(ctx, key, info.Holders[0].ID)
	},
	func(ctx context.Context, a, b manager, key string) error {
		if _, err := a.Acquire(ctx, key, ttl, redislock.WithValue(key)); err != nil {
			return err
		}
		return b.ReleaseValue(ctx, key, key)
	},
	func(ctx context.Context, a, _ manager, key string) error {
		_, err := redislock.Once(ctx, a, key, ttl, func(context.Context) (int, bool, error) { return 0, false, nil },
			func(context.Context) (int, error) { return 1, nil })
		return err
	},
}

func expect(err, want error) error {
	if errors.Is(err, want) {
		return nil
	}
	return fmt.Errorf("got %v, want %v", err, want)
}
