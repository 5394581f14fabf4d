package lock

import (
	"time"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/errs"
)

// Close ends the manager at once. It fails all waiters with ErrClosed, stops renewals, even of locks that are in use,
// and returns when every goroutine of the manager has ended.
func (table *Table) Close() error {
	if err := table.close(); err != nil {
		return table.NewError(CallClose, "", err)
	}
	return nil
}

func (table *Table) close() error {
	table.Mu.Lock()
	if table.Closing() {
		table.Mu.Unlock()
		<-table.CloseDone
		return nil
	}
	defer close(table.CloseDone)
	table.AdvanceTo(base.Closing)
	table.failReentries(errs.ErrClosed)
	table.rejectWaiters()
	table.AdvanceTo(base.Closed)
	table.backend.Stop()
	table.notifier.Stop()
	table.holds.stopUnused()
	table.answerTimeouts.stopUnused()
	table.renewals.stop()
	if table.dropTimer != nil {
		table.dropTimer.Stop()
	}
	table.Exit()

	began := time.Now()
	err := table.endObserving(began, table.backend.Join())
	table.FlushLog(flushTimeout(began))
	return err
}

// flushTimeout returns how long a Close that began at the given time waits for the observers, or for the log.
func flushTimeout(began time.Time) time.Duration {
	return max(minFlushTime, min(maxFlushTime, base.CloseTimeout-time.Since(began)))
}

// rejectWaiters makes leaders resign and fails all waiters. It releases the mutex between batches, so that other work can go
// on. The caller holds the mutex and has made sure that no new lock is admitted.
func (table *Table) rejectWaiters() {
	table.CancelServing()
	for l := table.multiKeys.First; l != nil; l = l.Next {
		l.caller.multiKey.end(errs.ErrClosed)
	}
	for table.failWaiters() >= maxChunk {
		// While the mutex was released, an answer may have moved waiters to where the pass had already been.
	}
}

// failWaiters makes one pass over all waiters, and returns how many it found in lines.
func (table *Table) failWaiters() (n int) {
	table.backend.RejectWaiters()
	var lines []*Line
	table.backend.Lines(func(ln *Line) { lines = append(lines, ln) })
	for _, ln := range lines {
		for ln.First != nil {
			ln.First.Abandon(errs.ErrClosed)
			if n++; n%maxChunk == 0 {
				table.Exit()
				table.Mu.Lock()
			}
		}
	}
	return n
}

// FailAll fails all waiters and ends the renewals, because nothing can be sent any more. The caller holds the mutex.
func (table *Table) FailAll(err error) {
	table.renewals.stop()
	table.failReentries(err)
	table.backend.Lines(func(ln *Line) {
		for ln.First != nil {
			ln.First.Abandon(err)
		}
	})
}

// Lines calls f for every line. The caller holds the mutex.
func (table *Table) Lines(f func(*Line)) { table.backend.Lines(f) }
