// Package certmagiclock adds redislock's locks to any CertMagic (and thus Caddy) storage, so that each certificate is
// obtained and renewed only once across all instances of a service.
package certmagiclock

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

// lease is how long a lock outlives a process that has crashed. Redis may fail over in
// that time without anybody losing a lock.
const lease = 30 * time.Second

// Wrap returns a storage that keeps its data in the given storage but uses manager for locking. Locks are renewed until
// CertMagic releases them, and last for 30 s after a crash. All instances need managers on the same Redis with the same
// prefix. The lock keys begin with "certmagic:". The given storage's own locks are not used, and String and Close are
// passed on to it.
//
// CertMagic does not repeat an operation that could not get its lock. Lock therefore waits out errors of Redis until its
// context ends, and logs them to [log/slog.Default]. It fails earlier only if the manager or its client is closed, the name
// cannot be a key, or the wait could never end: see [redislock.ErrReentrant] and [redislock.ErrDeadlock].
//
// The storage also implements [certmagic.TryLocker] and [certmagic.LockLeaseRenewer]. An instance that has lost its
// lock, for example because Redis was down for too long, gets in line again before CertMagic's next attempt.
func Wrap(storage certmagic.Storage, manager *redislock.LockManager) certmagic.Storage {
	return &lockedStorage{inner: storage, manager: manager, holds: make(map[string]*hold)}
}

// inner gives the embedded storage an unexported name, so that no encoder finds its credentials.
type inner = certmagic.Storage

type lockedStorage struct {
	inner
	manager *redislock.LockManager
	log     retryLog

	mu    sync.Mutex // guards holds and their fields
	holds map[string]*hold
}

// A hold is the time from a caller's Lock to its Unlock. Because Unlock receives only the name, a name has one hold at
// a time, even if its lock was lost. Otherwise one caller would release the other's lock.
//
// Callers wait for a hold only in the key's line, where the manager finds re-entries and deadlocks. So when a caller is
// granted the key of a hold, the hold gets in line again, and the caller behind it.
type hold struct {
	ctx  context.Context // has the caller's session, and does not end
	lock *redislock.Lock // after a loss, its successor, which may be waiting
	lost error           // the loss that CertMagic has yet to learn of
}

// The pauses of Lock after an error.
const (
	minPause = 100 * time.Millisecond
	maxPause = 5 * time.Second
)

var renewed = redislock.WithAutoRenew(redislock.UntilUnlock)

// String returns what the inner storage calls itself, or else its type. CertMagic logs its storage.
func (s *lockedStorage) String() string {
	if named, ok := s.inner.(fmt.Stringer); ok {
		return named.String()
	}
	return fmt.Sprintf("%T", s.inner)
}

// Close closes the inner storage, if that can be closed.
func (s *lockedStorage) Close() error {
	if closer, ok := s.inner.(io.Closer); ok {
		return closer.Close()
	}
	return nil
}

func (s *lockedStorage) Lock(ctx context.Context, name string) error {
	var last error // the latest failure before ctx ended
	for pause := minPause; ; {
		lock, err := s.manager.Acquire(ctx, key(name), lease, renewed)
		switch {
		case err == nil && s.begin(ctx, name, lock):
			return nil
		case err == nil:
			continue
		case ctx.Err() != nil && last != nil:
			return fmt.Errorf("%w; before that: %w", err, last)
		case ctx.Err() != nil, isFinal(err):
			return err
		}
		last = err
		s.log.warn(ctx, "certmagiclock: cannot get a lock, and tries again", err)
		select {
		case <-time.After(pause/2 + rand.N(pause/2)):
		case <-ctx.Done(): // the next attempt says so
		}
		pause = min(2*pause, maxPause)
	}
}

// isFinal reports whether trying again cannot help.
func isFinal(err error) bool {
	return errors.Is(err, redislock.ErrClosed) || errors.Is(err, redis.ErrClosed) || errors.Is(err, redislock.ErrInvalidArgument) ||
		errors.Is(err, redislock.ErrReentrant) || errors.Is(err, redislock.ErrDeadlock)
}

func (s *lockedStorage) TryLock(ctx context.Context, name string) (bool, error) {
	if _, lock := s.current(name); lock != nil {
		return false, nil
	}
	lock, err := s.manager.TryLock(ctx, key(name), lease, renewed)
	if errors.As(err, new(*redislock.HeldError)) || errors.Is(err, redislock.ErrReentrant) {
		return false, nil
	}
	return err == nil && s.begin(ctx, name, lock), err
}

// Unlock fails if the lock was lost, so that CertMagic logs it.
func (s *lockedStorage) Unlock(ctx context.Context, name string) error {
	s.mu.Lock()
	h := s.holds[name]
	delete(s.holds, name) // from now on, nobody changes h
	s.mu.Unlock()
	if h == nil {
		return fmt.Errorf("unlock %q: %w", name, redislock.ErrNotHeld)
	}
	err := h.lock.Release(context.WithoutCancel(ctx))
	if h.lost != nil {
		return h.lost
	}
	return err
}

// RenewLockLease makes sure that the lock is held. CertMagic calls it before each attempt to obtain a certificate. The
// lease is renewed anyway, so the requested duration of up to 6 hours is ignored: nobody could take over from a crashed
// process for that long. A lost lock is acquired again, because otherwise CertMagic would keep retrying in vain for a
// month. Afterwards CertMagic checks again whether the certificate exists.
func (s *lockedStorage) RenewLockLease(ctx context.Context, name string, _ time.Duration) error {
	h, lock := s.current(name)
	if h == nil {
		return fmt.Errorf("renew %q: %w", name, redislock.ErrNotHeld)
	}
	err := confirm(ctx, lock)
	if err != nil && lock.Err() != nil {
		s.mu.Lock()
		if s.holds[name] == h && h.lock == lock {
			s.rejoin(name, h)
		}
		lock = h.lock
		s.mu.Unlock()
		err = confirm(ctx, lock)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && s.holds[name] == h && h.lock == lock {
		h.lost = nil
	}
	return err
}

// confirm waits for a lock's turn, and asks Redis whether it is still held.
func confirm(ctx context.Context, lock *redislock.Lock) error {
	select {
	case <-lock.Settled():
	case <-ctx.Done():
		return fmt.Errorf("wait for %q: %w", lock.Key(), ctx.Err())
	}
	if err := lock.Wait().Err; err != nil {
		return err
	}
	return lock.Extend(ctx, lease)
}

// current returns the hold of a name and its lock, or nil twice.
func (s *lockedStorage) current(name string) (*hold, *redislock.Lock) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.holds[name]; h != nil {
		return h, h.lock
	}
	return nil, nil
}

// begin starts a hold with a lock that has just been acquired. If the name still has a hold, it releases the lock and
// returns false.
func (s *lockedStorage) begin(ctx context.Context, name string, lock *redislock.Lock) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.holds[name]
	switch {
	case lock.Err() != nil: // the process was paused
		return false
	case h == nil:
		s.holds[name] = &hold{ctx: context.WithoutCancel(ctx), lock: lock}
		return true
	}
	abandon(lock)
	s.rejoin(name, h)
	return false
}

// rejoin puts a hold that has lost its lock in line again, unless it is waiting already. The mutex must be held.
func (s *lockedStorage) rejoin(name string, h *hold) {
	select {
	case <-h.lock.Settled():
	default:
		return
	}
	if h.lost = h.lock.Err(); !errors.Is(h.lost, redislock.ErrLost) { // the manager may not know it yet
		h.lost = redislock.ErrLost
	}
	h.lost = fmt.Errorf("unlock %q: %w: %w", name, redislock.ErrNotHeld, h.lost)
	abandon(h.lock)
	h.lock = s.manager.Lock(h.ctx, key(name), lease, renewed)
}

// abandon releases a lock without waiting for Redis.
func abandon(lock *redislock.Lock) {
	now, cancel := context.WithCancel(context.Background())
	cancel()
	_ = lock.Release(now)
}

func key(name string) string { return "certmagic:" + name }
