package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/chaos/history"
)

// permits is how many each key has for those who want some.
const permits = 5

// besideOf returns the key, in the slot of a plain one, that readers, writers and holders of
// permits are after together, and that is locked together with others. Plain keys are for locks
// alone.
func besideOf(key string) string { return "{" + key + "}-beside" }

// Of a hundred calls those below readers are for one who reads, and those from several on for two
// keys.
const readers, several = 50, 90

// A share is an acquisition of such a key, or of several.
type share struct {
	*acquisition
	keys   []string
	beside string // see history.Event
	values int    // how many were drawn
}

func (s *share) add(e history.Event) {
	for _, key := range s.keys {
		e.Op, e.Key = s.op, key
		s.worker.log.Add(e)
	}
}

// value returns another owner value of this acquisition.
func (s *share) value() string {
	s.values++
	if s.values == 1 {
		return s.op
	}
	return fmt.Sprintf("%s~%d", s.op, s.values)
}

// acquireBeside chooses what to do from the caller's seed.
func (c *caller) acquireBeside(op string) {
	s := &share{acquisition: &acquisition{caller: c, op: op, renew: c.chance(15)}, beside: "1x1"}
	s.ttl = c.worker.MinTTL + c.upTo(c.worker.MaxTTL-c.worker.MinTTL).Truncate(100*time.Millisecond) // so that readers come together
	for _, i := range c.rng.Perm(len(c.worker.Keys)) {
		s.keys = append(s.keys, besideOf(c.worker.Keys[i]))
	}
	n, read := c.rng.IntN(100), besideOf(c.worker.Keys[0])
	if c.chance(90) { // this one is mostly read, so that readers come and go for long beside others
		if n >= several {
			s.keys = slices.DeleteFunc(s.keys, func(key string) bool { return key == read })
		} else if s.keys[0] == read {
			n %= readers
		}
	}
	one := s.keys[0]
	if s.keys = s.keys[:1]; n >= several {
		s.keys = s.keys[:2]
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if c.chance(20) {
		timer := time.AfterFunc(c.upTo(200*time.Millisecond), func() {
			s.add(history.Event{Kind: history.Cancel})
			cancel()
		})
		defer timer.Stop()
	}
	ctx = ownvalue.WithEach(ctx, s.value)
	var options []redislock.LockOption
	if s.renew {
		options = append(options, redislock.WithAutoRenew(5*s.ttl))
	}
	call := func(method, beside string) {
		s.beside = beside
		s.add(history.Event{Kind: history.Call, Method: method, Beside: beside, Manager: c.at, TTL: int64(s.ttl), Renew: s.renew})
	}
	var lock *redislock.Lock
	var err error
	switch weight := 1 + c.rng.Int64N(3); {
	case n < 30:
		call("lock", protocol.KindOfReader)
		lock = c.manager.RLock(ctx, one, s.ttl, options...)
		err = lock.Wait().Err
	case n < 40:
		call("try", protocol.KindOfReader)
		lock, err = c.manager.TryRLock(ctx, one, s.ttl, options...)
	case n < readers:
		call("do", protocol.KindOfReader)
		s.do(func(fn func(context.Context) error) error { return c.manager.RDo(ctx, one, s.ttl, fn, options...) })
		return
	case n < 65:
		call("lock", "1x1")
		lock, err = c.manager.Acquire(ctx, one, s.ttl, options...)
	case n < 85:
		call("lock", protocol.KindOfPermits(weight, permits))
		lock, err = c.manager.Semaphore(one, permits).Acquire(ctx, weight, s.ttl, options...)
	case n < several:
		call("try", protocol.KindOfPermits(weight, permits))
		lock, err = c.manager.Semaphore(one, permits).TryAcquire(ctx, weight, s.ttl, options...)
	default:
		call("all", "1x1")
		lock = c.manager.LockAll(ctx, s.keys, s.ttl, options...)
		err = lock.Wait().Err
	}
	if err != nil {
		s.add(history.Event{Kind: history.Failed, Err: message(err), Is: history.Sentinels(err)})
		return
	}
	s.granted(lock)
	s.hold(lock, lock.Done())
	if c.rng.IntN(300) == 0 {
		<-lock.Done()
		return
	}
	s.add(history.Event{Kind: history.Unlock})
	err = lock.Unlock()
	s.add(history.Event{Kind: history.Unlocked, Err: message(err), Is: history.Sentinels(err)})
}

// do has call run a function that holds the key.
func (s *share) do(call func(fn func(context.Context) error) error) {
	var lock *redislock.Lock
	err := call(func(ctx context.Context) error {
		lock = redislock.FromContext(ctx)
		s.granted(lock)
		s.hold(lock, ctx.Done())
		s.add(history.Event{Kind: history.Unlock})
		return nil
	})
	kind := history.Failed
	if lock != nil {
		kind, err = history.Unlocked, inside.OutcomeOfRelease(lock, err)
	}
	s.add(history.Event{Kind: kind, Err: message(err), Is: history.Sentinels(err)})
}

func (s *share) granted(lock *redislock.Lock) {
	valid := history.Monotonic(lock.ValidUntil())
	tokens := lock.Tokens()
	value, _, _ := strings.Cut(inside.ValueOf(lock), "~")
	if value == s.op {
		value = ""
	}
	for _, key := range s.keys {
		s.worker.log.Add(history.Event{Kind: history.Granted, Op: s.op, Key: key, Value: value, Token: tokens[key], ValidUntil: valid})
	}
	go s.watch(lock, valid, s.add)
}

// hold keeps the lock for a while, and may turn it from a writer's into a reader's, or back.
func (s *share) hold(lock *redislock.Lock, done <-chan struct{}) {
	hold := s.upTo(4 * time.Millisecond)
	switch n := s.rng.IntN(1000); {
	case n < 5 || s.renew && n < 100: // beside others who come and go, or die
		hold = s.ttl + s.upTo(s.ttl)
	case n < 40:
		hold = s.upTo(s.ttl / 4)
	}
	for range 2 {
		s.access(lock)
		select {
		case <-time.After(hold / 2):
		case <-done:
		}
		switch {
		case s.chance(10):
			s.extend(lock)
		case len(s.keys) == 1 && lock.Mode() != redislock.Permits && s.chance(20):
			s.convert(lock)
		}
	}
}

func (s *share) extend(lock *redislock.Lock) {
	ctx, cancel := context.WithTimeout(context.Background(), s.ttl)
	defer cancel()
	s.add(history.Event{Kind: history.Extend, TTL: int64(s.ttl)})
	err := lock.Extend(ctx, s.ttl)
	s.add(history.Event{
		Kind: history.Extended, Err: message(err), Is: history.Sentinels(err), ValidUntil: history.Monotonic(lock.ValidUntil()),
	})
}

func (s *share) convert(lock *redislock.Lock) {
	ctx, cancel := context.WithTimeout(ownvalue.WithEach(context.Background(), s.value), s.upTo(s.ttl))
	defer cancel()
	before, after, turn := history.Downgrade, history.Downgraded, lock.Downgrade
	if lock.Mode() == redislock.Shared {
		before, after, turn = history.Upgrade, history.Upgraded, lock.TryUpgrade
	}
	s.add(history.Event{Kind: before})
	err := turn(ctx)
	s.add(history.Event{Kind: after, Err: message(err), Is: history.Sentinels(err)})
}

// access is write, for each key. Permits have no token that keeps others out.
func (s *share) access(lock *redislock.Lock) {
	if lock.Err() != nil || lock.Mode() == redislock.Permits {
		return
	}
	tokens := lock.Tokens()
	for _, key := range slices.Sorted(slices.Values(s.keys)) {
		e := history.Event{Kind: history.Write, Op: s.op, Key: key, Token: tokens[key]}
		s.worker.log.Add(e)
		accepted, err := s.resource.write(request{Key: key, Op: s.op, Token: e.Token})
		e.Kind, e.Accepted, e.Err = history.Written, accepted, message(err)
		s.worker.log.Add(e)
	}
}
