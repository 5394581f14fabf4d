// Package fiberlock makes fiber's idempotency middleware work across several instances of a service: requests with the
// same key are handled one at a time.
package fiberlock

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/gofiber/fiber/v3/log"
	"github.com/gofiber/fiber/v3/middleware/idempotency"

	"github.com/redislock/redislock"
)

// lease is how long a request that was cut short by a crash keeps others with its key out.
const lease = 30 * time.Second

// maxRelease is how long a finished response waits for the release of its lock. After that the manager goes on alone.
const maxRelease = time.Second

// A refused request waits maxLogWait for its log record. While maxLogging records are being written, others are dropped.
const (
	maxLogWait = 50 * time.Millisecond
	maxLogging = 1000 // an outage refuses many requests at once, and a healthy log is to get them all
)

// New returns a Locker for the Config of [idempotency.New]. All instances need managers on the same Redis with the same
// prefix, and a shared Storage. A lock key is "idempotency:lock:" followed by a digest, because anyone who knows a
// request's key may get its response. To prevent that, run the login first, and set a KeyScope of the service, the
// user, the method and the path.
//
// The Storage must read from the master and past any cache. fiber looks for the response again under the lock, and
// carries the request out a second time if it does not find what the previous holder has just stored.
//
// A request waits for another with the same key for at most wait, and then fails with status 409; fiber does not report
// when a client disconnects. If wait is 0 or less, it fails at once. The request fails with 503 if Redis cannot be
// reached, does not answer or refuses the client; the cause is logged to fiber's log. In both cases the error wraps the
// cause without showing it to clients.
func New(manager *redislock.LockManager, wait time.Duration) idempotency.Locker {
	return &locker{manager: manager, wait: wait, logging: make(chan struct{}, maxLogging), holds: make(map[string]*hold)}
}

type locker struct {
	manager *redislock.LockManager
	wait    time.Duration
	logging chan struct{} // has an element for each record that is being written

	mu    sync.Mutex
	holds map[string]*hold
}

// A hold reserves a key within this process, from the acquisition of its lock until Unlock. Because Unlock receives
// only the key, a second request is kept out until then, even if the first has lost its lock. Otherwise one request
// would release the other's lock.
type hold struct {
	lock *redislock.Lock
	over chan struct{} // closed when the next request may take the key
}

var errUnderWay = errors.New("a request with this key has lost its lock, and still runs in this process")

func (l *locker) Lock(key string) error {
	deadline := time.Now().Add(l.wait)
	name := digest(key)
	lock, err := l.acquire("idempotency:lock:" + name)
	if errors.As(err, new(*redislock.HeldError)) && !errors.Is(err, redislock.ErrClosed) {
		return conflict(err)
	}
	if err != nil {
		return l.unavailable(err)
	}
	h := &hold{lock: lock, over: make(chan struct{})}
	for before := l.begin(name, h); before != nil; before = l.begin(name, h) {
		select {
		case <-before.over:
		case <-lock.Done():
			return l.unavailable(lock.Err())
		case <-time.After(time.Until(deadline)):
			_ = lock.Unlock() // the manager logs a failed release
			return conflict(errUnderWay)
		}
	}
	return nil
}

func (l *locker) acquire(key string) (*redislock.Lock, error) {
	renewed := redislock.WithAutoRenew(redislock.UntilUnlock)
	if l.wait <= 0 {
		return l.manager.TryLock(context.Background(), key, lease, renewed)
	}
	return l.manager.Acquire(context.Background(), key, lease, renewed, redislock.WithWaitTimeout(l.wait))
}

func conflict(cause error) error {
	return &refusal{fiber.ErrConflict, fmt.Errorf("%w: %w", context.DeadlineExceeded, cause)}
}

// unavailable logs the cause, because fiber's default error handler does not.
func (l *locker) unavailable(cause error) error {
	select {
	case l.logging <- struct{}{}:
		written := make(chan struct{})
		go func() {
			defer func() {
				_ = recover() // outside a request, a logger's panic would end the process
				<-l.logging
				close(written)
			}()
			log.Errorf("fiberlock: a request is refused with status 503: %v", cause)
		}()
		select {
		case <-written:
		case <-time.After(maxLogWait):
		}
	default:
	}
	return &refusal{fiber.ErrServiceUnavailable, cause}
}

// Unlock fails if the lock was lost, so that fiber logs it.
func (l *locker) Unlock(key string) error {
	h := l.end(digest(key))
	if h == nil {
		return redislock.ErrNotHeld
	}
	ctx, cancel := context.WithTimeout(context.Background(), maxRelease)
	defer cancel()
	return h.lock.Release(ctx)
}

// begin reserves the key for h, or returns the existing hold.
func (l *locker) begin(name string, h *hold) (before *hold) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if before = l.holds[name]; before == nil {
		l.holds[name] = h
	}
	return before
}

// end frees the key for the next request and returns the hold that had it.
func (l *locker) end(name string) *hold {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.holds[name]
	if h != nil {
		delete(l.holds, name)
		close(h.over)
	}
	return h
}

func digest(key string) string {
	sum := sha256.Sum256([]byte(key))
	return hex.EncodeToString(sum[:])
}

// A refusal pairs the status that fiber responds with and its cause.
type refusal struct {
	status *fiber.Error
	cause  error
}

func (r *refusal) Error() string   { return r.status.Message }
func (r *refusal) Unwrap() []error { return []error{r.status, r.cause} }
