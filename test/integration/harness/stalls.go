package harness

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redislock/redislock"
)

// Standstills counts how often the process has not got to run for long enough that
// answers come too late for a vote. It has none for a quorum then, and a fresh call may
// be told so, as it may when servers are gone.
var Standstills atomic.Int64

// countStandstills is started by Main.
func countStandstills() {
	for {
		before := time.Now()
		time.Sleep(5 * time.Millisecond)
		if time.Since(before) > 55*time.Millisecond {
			Standstills.Add(1)
		}
	}
}

// Excused reports whether a call missed a majority only because the machine stalled meanwhile, that is, the count of
// standstills has risen since before the call.
func Excused(err error, before int64) bool {
	return err != nil && strings.Contains(err.Error(), "no majority: ") && Standstills.Load() > before
}

// WithShortLease runs a test that needs a lease which ends soon, and tries again
// with a longer one for as long as it returns false: it could not tell, since a
// busy machine had taken up the lease.
func WithShortLease(t *testing.T, test func(ttl time.Duration) bool) {
	t.Helper()
	for ttl := 80 * time.Millisecond; ttl < 6*time.Second; ttl = (ttl * 3 / 2).Truncate(time.Millisecond) {
		if test(ttl) {
			return
		}
	}
	t.Fatal("not even with a lease of seconds")
}

// AcquireShort acquires, unless that took longer than the lease, or than a quorum
// has for it.
func AcquireShort(t *testing.T, m *redislock.LockManager, key string, ttl time.Duration, opts ...redislock.LockOption) (l *redislock.Lock, ok bool) {
	t.Helper()
	l = m.Lock(ctx, key, ttl, opts...)
	r := Soon(t, l)
	if r.Err != nil {
		t.Log(r.Err) // which matters if it stays like that
	}
	return l, r.OK()
}
