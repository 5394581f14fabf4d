package lock

import (
	"context"
	"fmt"

	"github.com/redislock/redislock/internal/fault"
)

// Shutdown ends the manager without taking a lock away from anybody. Waiters and new calls get ErrClosed at once. A
// holder keeps its lock, with renewals, until it releases or loses the lock, or until ctx ends.
func (book *Book) Shutdown(ctx context.Context) error {
	if ctx == nil {
		return NewError(CallShutdown, "", fault.Invalid("context is nil"))
	}
	book.Mu.Lock()
	book.Stopping = true
	book.turnAway()
	released := book.holds.released()
	book.Exit()
	select {
	case <-released:
	case <-book.CloseDone:
	case <-ctx.Done():
	}
	book.Mu.Lock()
	left := book.holds.count()
	book.Mu.Unlock()
	var reasons []error
	if left > 0 {
		held := fmt.Errorf("locks that are still held: %d", left)
		if ctx.Err() != nil {
			reasons = append(reasons, fault.OfContext(ctx, held))
		} else {
			reasons = append(reasons, fault.ErrClosed, held) // Close was called meanwhile
		}
	}
	if err := book.close(); err != nil {
		reasons = append(reasons, err)
	}
	if len(reasons) > 0 {
		return NewError(CallShutdown, "", fault.Causes(reasons...))
	}
	return nil
}
