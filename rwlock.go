package redislock

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
)

// Mode says whether and how a lock shares its key. The zero Mode, "none", is the mode of a nil or zero [Lock].
type Mode uint8

const (
	// Exclusive means that the key has a single holder, as with [LockManager.Lock], [LockManager.TryLock] and
	// [LockManager.Do].
	Exclusive Mode = iota + 1

	// Shared means that the key is shared with other readers, as with [LockManager.RLock].
	Shared

	// Permits means that the key is shared with other holders of a [Semaphore], as long as permits are left.
	Permits
)

var modes = [...]string{"none", "exclusive", "shared", "permits"}

// String returns the mode in one word: "exclusive", "shared", "permits" or "none".
func (m Mode) String() string {
	if int(m) < len(modes) {
		return modes[m]
	}
	return fmt.Sprintf("Mode(%d)", uint8(m))
}

// MarshalText returns the same text as [Mode.String].
func (m Mode) MarshalText() ([]byte, error) { return []byte(m.String()), nil }

// UnmarshalText parses the output of [Mode.MarshalText].
func (m *Mode) UnmarshalText(text []byte) error {
	mode := slices.Index(modes[:], cmp.Or(string(text), "none"))
	if mode < 0 {
		return invalid("mode is %q: want exclusive, shared or permits", text)
	}
	*m = Mode(mode)
	return nil
}

// RLock starts to acquire the key for reading and returns at once. Any number of readers can hold the key together, and
// they exclude all other callers. Readers and writers ([LockManager.Lock], [LockManager.TryLock], [LockManager.Do]) wait
// in the same queue, first come, first served. A reader never overtakes a waiting writer, so neither side starves. The
// arguments and the methods of the returned lock are the same as for Lock, with the exceptions below.
//
// Each reader has its own lease. A reader that dies keeps a writer waiting for the rest of that lease, whatever the
// other readers do. Concurrent readers share one fencing token, which is higher than that of every earlier writer and
// lower than that of every later writer. Readers that come after a failover, a restart or a slot move get a higher one
// than those who hold the key from before.
//
// RLock refuses [WithValue], [WithMinHold], [WithLinger] and [WithSteal]. It does not work in a quorum or with
// [WithPolling], which have no queue to keep writers from starving. The idea comes from [sync.RWMutex] and the fair
// queues of semaphores.
func (m *LockManager) RLock(ctx context.Context, key string, ttl time.Duration, opts ...LockOption) *Lock {
	return m.start(ctx, lock.CallRLock, key, ttl, with(opts, reading))
}

// TryRLock acquires the key for reading if no writer holds it and it has no waiters, and fails with [ErrNotAcquired]
// otherwise. It never waits for others, only for Redis's answer. The arguments are the same as for [LockManager.RLock].
func (m *LockManager) TryRLock(ctx context.Context, key string, ttl time.Duration, opts ...LockOption) (*Lock, error) {
	return m.start(ctx, lock.CallTryRLock, key, ttl, with(opts, reading)).acquired()
}

// RDo is like [LockManager.Do], but runs fn while holding a read lock, which other readers may share.
func (m *LockManager) RDo(ctx context.Context, key string, ttl time.Duration, fn func(ctx context.Context) error, opts ...LockOption) error {
	return m.do(ctx, lock.CallRDo, key, ttl, fn, with(opts, reading))
}

// reading is the option that requests a read lock.
func reading(o *lock.LockOptions) error {
	o.Share = protocol.Reader
	return nil
}

// with returns a copy of opts with opt appended.
func with(opts []LockOption, opt LockOption) []LockOption {
	return append(opts[:len(opts):len(opts)], opt)
}

// Mode returns the mode in which the lock is held or requested.
func (l *Lock) Mode() Mode { return Mode(l.in().View().Mode) }

// Downgrade turns a write lock into a read lock, without anybody else holding the key in between. Readers at the front
// of the queue are admitted along with it. The lock gets a new fencing token, which all current readers share.
// With [WithAutoRenew] the change also renews the lease. Otherwise [Lock.ValidUntil] stays as it is, unless the
// manager has yet to make up for a late turn (see [LockManager.Lock]).
//
// Downgrade waits for Redis until ctx or the lease ends, or the margin of [WithLossMargin] begins, for at most 10 s. The
// manager keeps trying until the lease ends, so the caller must stop writing, whatever the result. Downgrade fails with
// [ErrNotHeld] if the lock is not held; the error also matches [ErrLost] if the lock was lost.
//
// A read lock is left unchanged. Downgrade refuses permits, locks on several keys, locks that use [WithValue] or
// [WithMinHold], and locks that are reentered ([WithReentry]). It does not work in a quorum or with [WithPolling].
func (l *Lock) Downgrade(ctx context.Context) error { return l.in().Downgrade(ctx, protocol.Reader) }

// TryUpgrade turns a read lock into a write lock if there are no other readers. Otherwise it fails with [ErrNotAcquired],
// and the lock remains a read lock. It never waits for others, because two upgrading readers would deadlock. It ignores
// the queue, so a waiting writer keeps waiting. The upgraded lock has a new fencing token.
//
// TryUpgrade waits for as long as [Lock.Downgrade]. If it returns before Redis has answered, the manager ensures that the
// lock remains a read lock. Other errors and restrictions are the same as for Downgrade. A manager that uses
// [WithReplicas] also refuses the call, because no replica is asked to confirm an upgrade, and so does one with
// [WithRestartGuard].
func (l *Lock) TryUpgrade(ctx context.Context) error { return l.in().TryUpgrade(ctx) }
