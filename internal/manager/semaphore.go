package manager

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
)

// maxPermits is what scripts can count: Lua writes whole numbers of up to 14 digits out.
const maxPermits = 1 << 46

// Permitted has a lock stand for n permits of a semaphore that has so many.
func Permitted(n, limit int64) lock.LockOption {
	return func(o *lock.LockOptions) error {
		switch {
		case limit < 1 || limit > maxPermits:
			return fault.Invalid("the semaphore's limit is %d: want 1 to %d", limit, int64(maxPermits))
		case n < 1:
			return fault.Invalid("permits: %d: want 1 or more", n)
		}
		o.Share = protocol.Permits(n, limit)
		return nil
	}
}

// SetLimit has the semaphore of a key have so many permits from now on, whatever its callers name; 0 has it go by that again.
// The caller names `named`.
func (m *Manager) SetLimit(ctx context.Context, name string, named, limit int64) error {
	if _, err := m.Parse(ctx, lock.CallSetLimit, name, time.Second, []lock.LockOption{Permitted(1, named)}); err != nil {
		return err
	}
	if limit < 0 || limit > maxPermits {
		return fault.Invalid("limit is %d: want 0 to %d", limit, int64(maxPermits))
	}
	return m.keeper.SetLimit(ctx, m.KeyOf(name), limit)
}
