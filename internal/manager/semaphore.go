package manager

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
)

// maxPermits is the largest count that scripts can handle: Lua prints integers of up to 14 digits in full.
const maxPermits = 1 << 46

// WithPermits makes a lock take n permits of a semaphore with the given limit.
func WithPermits(n, limit int64) lock.LockOption {
	return func(o *lock.LockOptions) error {
		switch {
		case limit < 1 || limit > maxPermits:
			return errs.Invalid("the semaphore's limit is %d: want 1 to %d", limit, int64(maxPermits))
		case n < 1:
			return errs.Invalid("permits: %d: want 1 or more", n)
		}
		o.Share = protocol.Permits(n, limit)
		return nil
	}
}

// SetLimit overrides the limit that the callers of a semaphore specify; a limit of 0 removes the override. declared is
// the limit that this caller specifies.
func (m *Manager) SetLimit(ctx context.Context, name string, declared, limit int64) error {
	if _, err := m.Parse(ctx, lock.CallSetLimit, name, time.Second, []lock.LockOption{WithPermits(1, declared)}); err != nil {
		return err
	}
	if limit < 0 || limit > maxPermits {
		return errs.Invalid("limit is %d: want 0 to %d", limit, int64(maxPermits))
	}
	return m.backend.SetLimit(ctx, m.KeyOf(name), limit)
}
