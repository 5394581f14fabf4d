package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/chaos/history"
)

func init() { ownvalue.EnablePresets() } // each acquisition is known by its value

// A caller acquires locks one after the other, in every way there is, and records
// what it asked for and what it was told.
type caller struct {
	worker   *worker
	manager  *redislock.LockManager
	at       int  // which manager
	alike    bool // with the manager's other callers: most of their calls have the same key and TTL
	name     string
	rng      *rand.Rand
	resource *writer
}

func (c *caller) run() {
	for n := 0; c.worker.calling.Err() == nil; n++ {
		op := fmt.Sprintf("%s/%d", c.name, n)
		beside := c.worker.Beside
		if c.alike && beside < 100 {
			beside /= 4
		}
		if beside > 0 && c.chance(beside) {
			c.acquireBeside(op)
		} else {
			c.acquire(op)
		}
		if c.chance(30) {
			time.Sleep(c.upTo(20 * time.Millisecond))
		}
	}
}

func (c *caller) chance(percent int) bool { return c.rng.IntN(100) < percent }

func (c *caller) upTo(d time.Duration) time.Duration { return time.Duration(c.rng.Int64N(int64(d))) }

// An acquisition is one lock from the call to the end.
type acquisition struct {
	*caller
	op    string
	key   string
	ttl   time.Duration
	renew bool

	byValue bool // it is released with ReleaseValue
}

func (a *acquisition) add(e history.Event) {
	e.Op, e.Key = a.op, a.key
	a.worker.log.Add(e)
}

// acquire chooses what to do from the caller's seed.
func (c *caller) acquire(op string) {
	a := &acquisition{
		caller: c, op: op,
		key:   c.worker.Keys[c.rng.IntN(len(c.worker.Keys))],
		ttl:   (c.worker.MinTTL + c.upTo(c.worker.MaxTTL-c.worker.MinTTL)).Truncate(time.Millisecond),
		renew: c.chance(15),
	}
	if c.alike && c.chance(80) {
		a.key, a.ttl, a.renew = c.worker.Keys[c.worker.Seed%uint64(len(c.worker.Keys))], (c.worker.MinTTL+c.worker.MaxTTL)/2, false
	}
	method := "lock"
	switch n := c.rng.IntN(100); {
	case n < 10:
		method = "try"
	case n < 30:
		method = "do"
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if c.chance(20) {
		timer := time.AfterFunc(c.upTo(200*time.Millisecond), func() {
			a.add(history.Event{Kind: history.Cancel})
			cancel()
		})
		defer timer.Stop()
	}
	ctx = ownvalue.With(ctx, op)
	var options []redislock.LockOption
	if a.renew {
		options = append(options, redislock.WithAutoRenew(5*a.ttl))
	}
	all := c.worker.Available && method == "try" && c.chance(50)
	if c.worker.Available && !all {
		if a.byValue = c.chance(15); c.chance(30) {
			options = append(options, redislock.WithLinger(5*time.Millisecond))
		}
	}
	a.add(history.Event{Kind: history.Call, Method: method, Manager: c.at, TTL: int64(a.ttl), Renew: a.renew})
	switch method {
	case "lock":
		lock := c.manager.Lock(ctx, a.key, a.ttl, options...)
		if c.chance(5) {
			timer := time.AfterFunc(c.upTo(100*time.Millisecond), func() { a.unlock(lock) })
			defer timer.Stop()
		}
		if result := lock.Wait(); !result.OK() {
			a.countFailed(result.Err)
			return
		}
		a.use(lock)
	case "try":
		lock, err := a.try(ctx, all, options...)
		if err != nil {
			a.countFailed(err)
			return
		}
		a.use(lock)
	case "do":
		var lock *redislock.Lock
		err := c.manager.Do(ctx, a.key, a.ttl, func(ctx context.Context) error {
			lock = redislock.FromContext(ctx)
			a.granted(lock)
			a.hold(lock, ctx.Done())
			a.add(history.Event{Kind: history.Unlock})
			return nil
		}, options...)
		if lock == nil {
			a.countFailed(err)
			return
		}
		err = inside.OutcomeOfRelease(lock, err)
		a.add(history.Event{Kind: history.Unlocked, Err: message(err), Is: history.Sentinels(err)})
	}
}

// use holds the lock and unlocks it, most of the time.
func (a *acquisition) use(lock *redislock.Lock) {
	a.granted(lock)
	a.hold(lock, lock.Done())
	if a.rng.IntN(300) == 0 || a.worker.Forgets && a.chance(80) {
		<-lock.Done() // forgot to unlock: the lease has to end
		return
	}
	if a.byValue {
		a.releaseValue(lock)
		return
	}
	a.unlock(lock)
}

func (a *acquisition) countFailed(err error) {
	a.add(history.Event{Kind: history.Failed, Err: message(err), Is: history.Sentinels(err)})
}

func (a *acquisition) granted(lock *redislock.Lock) {
	valid := history.Monotonic(lock.ValidUntil())
	e := history.Event{Kind: history.Granted, Token: lock.Tokens()[a.key], ValidUntil: valid}
	if value := inside.ValueOf(lock); value != a.op && !a.worker.Available { // a key that lingers keeps its value
		e.Value = value
	}
	a.add(e)
	go a.watch(lock, valid, a.add)
}

// watch records each prolongation and the end of the lock. It ends with that.
func (a *acquisition) watch(lock *redislock.Lock, valid int64, add func(history.Event)) {
	look := time.NewTicker(a.ttl / 6)
	defer look.Stop()
	for ended := false; !ended; {
		select {
		case <-look.C:
		case <-lock.Done():
			ended = true
		}
		if now := history.Monotonic(lock.ValidUntil()); now > valid {
			valid = now
			add(history.Event{Kind: history.Valid, ValidUntil: valid})
		}
	}
	add(history.Event{Kind: history.Done, Err: message(lock.Err()), Is: history.Sentinels(lock.Err()), ValidUntil: valid})
}

// hold keeps the lock for a while: mostly for moments, sometimes for long, now
// and then for longer than the lease lasts. done ends when the lock is lost.
func (a *acquisition) hold(lock *redislock.Lock, done <-chan struct{}) {
	hold := a.upTo(2 * time.Millisecond)
	switch n := a.rng.IntN(1000); {
	case n < 5:
		hold = a.ttl + a.upTo(a.ttl)
	case n < 40:
		hold = a.upTo(a.ttl / 4)
	}
	parts := 1 + a.rng.IntN(3)
	for range parts {
		a.write(lock)
		select {
		case <-time.After(hold / time.Duration(parts)):
		case <-done:
		}
		if a.chance(10) {
			a.extend(lock)
		}
	}
}

func (a *acquisition) extend(lock *redislock.Lock) {
	ctx, cancel := context.WithTimeout(context.Background(), a.ttl)
	defer cancel()
	a.add(history.Event{Kind: history.Extend, TTL: int64(a.ttl)})
	err := lock.Extend(ctx, a.ttl)
	a.add(history.Event{
		Kind: history.Extended, Err: message(err), Is: history.Sentinels(err), ValidUntil: history.Monotonic(lock.ValidUntil()),
	})
}

// write uses the lock for what it is for, as long as it says that it is held.
func (a *acquisition) write(lock *redislock.Lock) {
	if lock.Err() != nil {
		return
	}
	token := lock.Tokens()[a.key]
	a.add(history.Event{Kind: history.Write, Token: token})
	accepted, err := a.resource.write(request{Key: a.key, Op: a.op, Token: token})
	a.add(history.Event{Kind: history.Written, Token: token, Accepted: accepted, Err: message(err)})
}

func (a *acquisition) unlock(lock *redislock.Lock) {
	a.add(history.Event{Kind: history.Unlock})
	err := lock.Unlock()
	a.add(history.Event{Kind: history.Unlocked, Err: message(err), Is: history.Sentinels(err)})
}

func message(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
