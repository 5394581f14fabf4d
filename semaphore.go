package redislock

import (
	"context"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/manager"
)

// A Semaphore has a number of permits, which callers in all processes hold for a while. It is
// made by [LockManager.Semaphore], and may be used from any goroutine.
type Semaphore struct {
	manager *LockManager
	key     string
	limit   int64
}

// Semaphore returns the semaphore for a key, with limit permits (1 to 2^46). It sends nothing. All callers that use the
// key at the same time must specify the same limit. Otherwise their calls fail with [ErrLimit], unless
// [Semaphore.SetLimit] has set a limit for all of them.
//
// Callers wait in the key's queue, first come, first served. If the first waiter needs several permits, waiters that
// need fewer do not overtake it. Permits, read locks and the exclusive lock on one key exclude each other. Semaphores
// do not work in a quorum or with [WithPolling]. The idea comes from the weighted semaphore of golang.org/x/sync.
func (m *LockManager) Semaphore(key string, limit int64) *Semaphore {
	return &Semaphore{m, strings.Clone(key), limit} // see Table.KeyOf
}

// Acquire waits for n permits (1 or more) until ctx ends, and returns a lock that represents them. [Lock.Unlock] releases
// the permits, and their lease ends like that of any lock. Acquire fails at once with [ErrLimit] if n exceeds the limit.
// The lock's token is higher than those of all earlier admissions; callers that are admitted together have the same one.
// It cannot be used for fencing, because other legitimate holders have lower tokens. The other arguments are the same as
// for [LockManager.Lock], but [WithValue], [WithMinHold], [WithLinger], [WithReentry] and [WithSteal] are refused.
func (s *Semaphore) Acquire(ctx context.Context, n int64, ttl time.Duration, opts ...LockOption) (*Lock, error) {
	return s.manager.start(ctx, lock.CallAcquire, s.key, ttl, with(opts, s.permits(n))).acquired()
}

// TryAcquire takes n permits if that many are available and there are no waiters, and fails with [ErrNotAcquired]
// otherwise. It never waits for others, only for Redis's answer.
func (s *Semaphore) TryAcquire(ctx context.Context, n int64, ttl time.Duration, opts ...LockOption) (*Lock, error) {
	return s.manager.start(ctx, lock.CallTryAcquire, s.key, ttl, with(opts, s.permits(n))).acquired()
}

// Do runs fn while holding n permits, as [LockManager.Do] does while holding a lock.
func (s *Semaphore) Do(ctx context.Context, n int64, ttl time.Duration, fn func(ctx context.Context) error, opts ...LockOption) error {
	return s.manager.do(ctx, lock.CallDo, s.key, ttl, fn, with(opts, s.permits(n)))
}

// permits returns the option that requests n permits.
func (s *Semaphore) permits(n int64) LockOption { return manager.WithPermits(n, s.limit) }

// SetLimit sets the semaphore's number of permits, overriding the limit that its callers specify, until it is set
// again. A limit of 0 removes the override. Raising the limit admits waiters at once. If the limit is lowered, holders
// keep their permits until they are done. A waiter that needs more than the new limit fails with [ErrLimit], at the
// latest when it reaches the front of the queue.
//
// SetLimit returns when Redis confirms or ctx ends, or after 10 s. After an error the limit may still have been set,
// but a call that begins later always prevails.
func (s *Semaphore) SetLimit(ctx context.Context, limit int64) error {
	return s.manager.failure(lock.CallSetLimit, s.key, s.manager.manager.SetLimit(ctx, s.key, s.limit, limit))
}
