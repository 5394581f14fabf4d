package redislock

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/manager"
)

// A Semaphore has a number of permits, which callers in all processes hold for a while. It is
// made by LockManager.Semaphore, and may be used from any goroutine.
type Semaphore struct {
	manager *LockManager
	key     string
	limit   int64
}

// Semaphore returns the semaphore of a key, which has so many permits: 1 to 2^46. It sends
// nothing. All who use the key at a time have to name the same limit; else their calls fail
// with ErrLimit, unless SetLimit has set one for all of them.
//
// Callers stand in the line of the key, first come, first served. Who wants several permits
// and is first is not passed by those who want fewer. Permits, readers and the lock of one
// key exclude each other. It does not work in a quorum. Source of the idea: the weighted
// semaphore of golang.org/x/sync.
func (m *LockManager) Semaphore(key string, limit int64) *Semaphore {
	return &Semaphore{m, key, limit}
}

// Acquire waits for n permits, 1 or more, until ctx ends, and returns a lock that stands for
// them: Unlock gives them back, and a lease ends as that of any lock. It fails with ErrLimit
// at once if there are fewer in all. The lock's token orders acquisitions, but fences
// nobody off, as others rightly hold permits with lower ones. Other arguments are
// those of Lock; WithValue is refused.
func (s *Semaphore) Acquire(ctx context.Context, n int64, ttl time.Duration, opts ...LockOption) (*Lock, error) {
	return s.manager.start(ctx, lock.CallAcquire, s.key, ttl, with(opts, s.permits(n))).acquired()
}

// TryAcquire takes n permits if so many are left and nobody waits for any, and fails with
// ErrNotAcquired otherwise. It never waits for others, only for Redis's answer.
func (s *Semaphore) TryAcquire(ctx context.Context, n int64, ttl time.Duration, opts ...LockOption) (*Lock, error) {
	return s.manager.start(ctx, lock.CallTryAcquire, s.key, ttl, with(opts, s.permits(n))).acquired()
}

// Do runs fn while holding n permits, as LockManager.Do does while holding a lock.
func (s *Semaphore) Do(ctx context.Context, n int64, ttl time.Duration, fn func(ctx context.Context) error, opts ...LockOption) error {
	return s.manager.do(ctx, lock.CallDo, s.key, ttl, fn, with(opts, s.permits(n)))
}

// permits has a lock stand for n permits.
func (s *Semaphore) permits(n int64) LockOption { return manager.Permitted(n, s.limit) }

// SetLimit has the semaphore have so many permits, whatever its callers name, from now on and
// until it is set anew; 0 has it go by what they name again. More permits let waiters in at
// once. If there are fewer, who holds some keeps them until he is done; who waits for more
// than there are fails with ErrLimit, once he is first in the line at the latest.
//
// It returns when Redis has confirmed it, ctx has ended, or after the client's time-outs; after
// an error it may have been set.
func (s *Semaphore) SetLimit(ctx context.Context, limit int64) error {
	if err := s.manager.manager.SetLimit(ctx, s.key, s.limit, limit); err != nil {
		return s.manager.failure(lock.CallSetLimit, s.key, err)
	}
	return nil
}
