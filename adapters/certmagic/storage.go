// Package certmagiclock adds redislock's locks to any CertMagic (and thus Caddy) storage, so that each certificate is
// obtained and renewed only once across all instances of a service.
package certmagiclock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/caddyserver/certmagic"

	"github.com/redislock/redislock"
)

// lease is how long a lock outlives a process that has crashed. Redis may fail over in
// that time without anybody losing a lock.
const lease = 30 * time.Second

// Wrap returns a storage that keeps its data in the given storage but uses manager for locking. Locks are renewed until
// CertMagic releases them, and last for 30 s after a crash. All instances need managers on the same Redis with the same
// prefix. The lock keys begin with "certmagic:".
//
// The storage also implements [certmagic.TryLocker] and [certmagic.LockLeaseRenewer]. An instance that has lost its
// lock, for example because Redis was down for too long, gets in line again before CertMagic's next attempt.
func Wrap(storage certmagic.Storage, manager *redislock.LockManager) certmagic.Storage {
	return &lockedStorage{Storage: storage, manager: manager, holds: make(map[string]*hold)}
}

type lockedStorage struct {
	certmagic.Storage
	manager *redislock.LockManager

	mu    sync.Mutex
	holds map[string]*hold
}

// A hold reserves a name within this process, from before its lock is acquired until Unlock. Because Unlock receives
// only the name, a second caller is kept out until then, even if the first has lost its lock. Otherwise one caller
// would release the other's lock.
type hold struct {
	lock *redislock.Lock // guarded by the storage's mutex; nil until it is acquired
	over chan struct{}   // closed when the next caller may take the name
}

func (s *lockedStorage) Lock(ctx context.Context, name string) error {
	for {
		h, taken := s.begin(name)
		if !taken {
			lock, err := s.acquire(ctx, name)
			return s.settle(name, h, lock, err)
		}
		select {
		case <-h.over:
		case <-ctx.Done():
			return fmt.Errorf("wait for this process to unlock %q: %w", name, context.Cause(ctx))
		}
	}
}

func (s *lockedStorage) TryLock(ctx context.Context, name string) (bool, error) {
	h, taken := s.begin(name)
	if taken {
		return false, nil
	}
	lock, err := s.manager.TryLock(ctx, key(name), lease, redislock.WithAutoRenew(redislock.UntilUnlock))
	err = s.settle(name, h, lock, err)
	if errors.Is(err, redislock.ErrNotAcquired) {
		return false, nil
	}
	return err == nil, err
}

// Unlock fails if the lock was lost, so that CertMagic logs it.
func (s *lockedStorage) Unlock(ctx context.Context, name string) error {
	s.mu.Lock()
	h := s.holds[name]
	if h == nil || h.lock == nil {
		s.mu.Unlock()
		return fmt.Errorf("unlock %q: %w", name, redislock.ErrNotHeld)
	}
	lock := h.lock
	s.end(name, h)
	s.mu.Unlock()
	return lock.Release(context.WithoutCancel(ctx))
}

// RenewLockLease makes sure that the lock is held. CertMagic calls it before each attempt to obtain a certificate. The
// lease is renewed anyway, so the requested duration of up to 6 hours is ignored: nobody could take over from a crashed
// process for that long. A lost lock is acquired again, because otherwise CertMagic would keep retrying in vain for a
// month. Afterwards CertMagic checks again whether the certificate exists.
func (s *lockedStorage) RenewLockLease(ctx context.Context, name string, _ time.Duration) error {
	s.mu.Lock()
	h := s.holds[name]
	if h == nil || h.lock == nil {
		s.mu.Unlock()
		return fmt.Errorf("renew %q: %w", name, redislock.ErrNotHeld)
	}
	lock := h.lock
	s.mu.Unlock()
	err := lock.Extend(ctx, lease)
	if !errors.Is(err, redislock.ErrNotHeld) {
		return err
	}
	if lock, err = s.acquire(ctx, name); err != nil {
		return err
	}
	s.mu.Lock()
	current := s.holds[name] == h
	if current {
		h.lock = lock
	}
	s.mu.Unlock()
	if !current { // it was unlocked meanwhile
		return errors.Join(fmt.Errorf("renew %q: %w", name, redislock.ErrReleased), lock.Unlock())
	}
	return nil
}

func (s *lockedStorage) acquire(ctx context.Context, name string) (*redislock.Lock, error) {
	return s.manager.Acquire(ctx, key(name), lease, redislock.WithAutoRenew(redislock.UntilUnlock))
}

// begin reserves the name for the caller, or returns the existing hold.
func (s *lockedStorage) begin(name string) (h *hold, taken bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h, taken = s.holds[name]; !taken {
		h = &hold{over: make(chan struct{})}
		s.holds[name] = h
	}
	return h, taken
}

// settle records the outcome of an acquisition.
func (s *lockedStorage) settle(name string, h *hold, lock *redislock.Lock, err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.end(name, h)
		return err
	}
	h.lock = lock
	return nil
}

// end frees the name for the next caller. The mutex must be held.
func (s *lockedStorage) end(name string, h *hold) {
	delete(s.holds, name)
	close(h.over)
}

func key(name string) string { return "certmagic:" + name }
