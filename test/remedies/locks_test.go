package remedies

import (
	"context"
	"testing"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

var ctx = context.Background()

const (
	// ttl is the longest lease, and so the restart guard's pause, unless a setup has its own. It outlasts a failover
	// by some seconds.
	ttl = 15 * time.Second
	// short is a lease that ends before a failover does.
	short = downAfter

	key, otherKey = "{b}key", "{b}other"
)

// await is harness.Eventually at a pace at which dozens of tests can wait together.
func await(t *testing.T, what string, condition func() bool) {
	t.Helper()
	harness.Eventually(t, what, func() bool {
		if condition() {
			return true
		}
		time.Sleep(50 * time.Millisecond)
		return false
	})
}

// awaitRest waits until a manager with a waiter has had its subscription verified, after which it trusts grants.
func awaitRest(t *testing.T, m *redislock.LockManager) {
	time.Sleep(time.Second)
	await(t, "all requests are answered", func() bool { return m.Stats().Requests == 0 })
}

// try returns nil unless it gets the lock within two seconds.
func try(m *redislock.LockManager, key string, ttl time.Duration, opts ...redislock.LockOption) *redislock.Lock {
	limited, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	l, err := m.TryLock(limited, key, ttl, opts...)
	if err != nil {
		return nil
	}
	return l
}

// tryFor returns nil unless one of the tries in that time gets the lock.
func tryFor(limit time.Duration, m *redislock.LockManager, key string, ttl time.Duration, opts ...redislock.LockOption) *redislock.Lock {
	for end := time.Now().Add(limit); ; time.Sleep(50 * time.Millisecond) {
		if l := try(m, key, ttl, opts...); l != nil || time.Now().After(end) {
			return l
		}
	}
}

// take tries until it has the lock. So a remedy fails its row if it works only by granting nothing any more.
func take(t *testing.T, m *redislock.LockManager, key string, ttl time.Duration, opts ...redislock.LockOption) *redislock.Lock {
	t.Helper()
	l := tryFor(checklistTTL+harness.Patience, m, key, ttl, opts...) // the longest pause comes first
	if l == nil {
		harness.Hangs(t, "no try gets "+key)
	}
	return l
}

// settle gives a call that may never succeed the time to do so.
func settle(l *redislock.Lock, within time.Duration) {
	select {
	case <-harness.Settled(l):
	case <-time.After(within):
	}
}

var renewed = redislock.WithAutoRenew(time.Hour)

// bothHeld reports whether two locks that have been acquired, or may yet be, are valid at this moment.
func bothHeld(a, b *redislock.Lock) bool {
	return held(a) && held(b) && held(a)
}

func held(l *redislock.Lock) bool {
	return l != nil && l.Err() == nil && time.Now().Before(l.ValidUntil())
}
