package lock

import (
	"time"

	"github.com/redislock/redislock/internal/fault"
)

// Close ends the manager at once. It fails all waiters with ErrClosed, stops renewals, even of locks that are in use,
// and returns when every goroutine of the manager has ended.
func (book *Book) Close() error {
	if err := book.close(); err != nil {
		return NewError(CallClose, "", err)
	}
	return nil
}

func (book *Book) close() error {
	book.Mu.Lock()
	if book.Closing {
		book.Mu.Unlock()
		<-book.CloseDone
		return nil
	}
	defer close(book.CloseDone)
	book.Closing, book.Stopping = true, true
	book.failGuests(fault.ErrClosed)
	book.turnAway()
	book.Closed = true
	book.keeper.Stop()
	book.witness.Stop()
	book.holds.stopUnused()
	book.renewals.stop()
	book.vigils.forget()
	book.Exit()

	began := time.Now()
	return book.endObserving(began, book.keeper.Join())
}

// turnAway makes leaders resign and fails all waiters. It releases the mutex between batches, so that other work can go
// on. The caller holds the mutex and has made sure that no new lock is admitted.
func (book *Book) turnAway() {
	book.EndServing()
	for t := book.bundles.First; t != nil; t = t.Next {
		t.caller.bundle.end(fault.ErrClosed)
	}
	for book.failWaiters() >= maxAtOnce {
		// While the mutex was released, an answer may have moved waiters to where the pass had already been.
	}
}

// failWaiters makes one pass over all waiters, and returns how many it found in lines.
func (book *Book) failWaiters() (n int) {
	book.keeper.TurnAway()
	var lines []*Line
	book.keeper.Lines(func(ln *Line) { lines = append(lines, ln) })
	for _, ln := range lines {
		for ln.First != nil {
			ln.First.Abandon(fault.ErrClosed)
			if n++; n%maxAtOnce == 0 {
				book.Exit()
				book.Mu.Lock()
			}
		}
	}
	return n
}

// FailAll fails all waiters and ends the renewals, because nothing can be sent any more. The caller holds the mutex.
func (book *Book) FailAll(err error) {
	book.renewals.stop()
	book.failGuests(err)
	book.keeper.Lines(func(ln *Line) {
		for ln.First != nil {
			ln.First.Abandon(err)
		}
	})
}

// Lines calls f for every line. The caller holds the mutex.
func (book *Book) Lines(f func(*Line)) { book.keeper.Lines(f) }
