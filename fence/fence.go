package fence

import (
	"context"
	"errors"
	"fmt"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/lock"
)

// ErrStale means that a higher token has been seen for the resource. The caller must not write. Its lock may still be
// held, as after two masters have granted the key, but renewing it keeps the stale token: unlock, and acquire it again.
// Test for it with [errors.Is]; the error itself is a [*StaleError].
var ErrStale = errors.New("stale fencing token")

// StaleError describes a token that was too low.
type StaleError struct {
	Resource string
	Token    int64 // the one that was refused
	Highest  int64 // the highest that was seen
}

func (e *StaleError) Error() string {
	return fmt.Sprintf("fence: %.256q: stale fencing token %d: the highest token seen is %d", e.Resource, e.Token, e.Highest)
}

// Unwrap returns [ErrStale], so that [errors.Is] matches it.
func (e *StaleError) Unwrap() error { return ErrStale }

// LockOf returns the lock whose token fences the writes made with ctx: the innermost one that is not a permit of a
// semaphore. It returns nil if there is none. [redislock.FromContext] may return a permit, whose token cannot fence,
// because other rightful holders have lower ones.
//
// Inside [redislock.LockManager.DoAll], the lock has no [redislock.Lock.Key] or [redislock.Lock.Token] of its own: check
// each of its [redislock.Lock.Tokens].
func LockOf(ctx context.Context) *redislock.Lock {
	for public := range lock.PublicsIn(ctx) {
		if l := public.(*redislock.Lock); l.Mode() != redislock.Permits {
			return l
		}
	}
	return nil
}

// usable is like valid, but also refuses a nil context, and the token of a permit that ctx belongs to.
func usable(ctx context.Context, resource string, token int64) error {
	if ctx == nil {
		return invalid("the context is nil")
	}
	if l := redislock.FromContext(ctx); l.Mode() == redislock.Permits && l.Key() == resource && l.Token() == token {
		return invalid("%.256q is a semaphore, whose tokens cannot fence: use the lock that LockOf returns", resource)
	}
	return valid(resource, token)
}

// maxResource is the maximum length of a resource name in bytes. Every supported database can index that much.
const maxResource = 512

// valid returns an error if the resource name or the token is invalid.
func valid(resource string, token int64) error {
	switch {
	case token <= 0:
		return invalid("%d is not a fencing token: only an acquired lock on a single key has one; for several keys, see Lock.Tokens", token)
	case resource == "" || len(resource) > maxResource:
		return invalid("the name of the resource has %d bytes: want 1 to %d", len(resource), maxResource)
	}
	return nil
}

func invalid(format string, args ...any) error {
	return fmt.Errorf("fence: %w: %w", redislock.ErrInvalidArgument, fmt.Errorf(format, args...))
}

// compare refuses a token that is below the highest seen.
func compare(resource string, token, highest int64) error {
	if token < highest {
		return &StaleError{resource, token, highest}
	}
	return nil
}
