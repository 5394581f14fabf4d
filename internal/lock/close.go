package lock

import (
	"time"

	"github.com/redislock/redislock/internal/fault"
)

// Close ends the manager at once: it fails all who wait with ErrClosed, stops renewals, also of locks that are in
// use, and returns when every goroutine of the manager has ended.
func (m *Book) Close() error {
	if err := m.close(); err != nil {
		return NewError(CallClose, "", err)
	}
	return nil
}

func (m *Book) close() error {
	m.Mu.Lock()
	if m.Closing {
		m.Mu.Unlock()
		<-m.CloseDone
		return nil
	}
	defer close(m.CloseDone)
	m.Closing, m.Stopping = true, true
	m.turnAway()
	m.Closed = true
	m.keeper.Stop()
	m.witness.Stop()
	m.holds.stopUnused()
	m.renewals.stop()
	m.Exit()

	began := time.Now()
	return m.endObserving(began, m.keeper.Join())
}

// turnAway has leaders resign, and fails all who wait, a number at a time: others have
// something to do meanwhile. The caller holds the mutex, and has seen to it that nobody comes in.
func (m *Book) turnAway() {
	m.EndServing()
	for l := m.bundles.First; l != nil; l = l.Next {
		l.caller.bundle.end(fault.ErrClosed)
	}
	m.keeper.TurnAway()
	var lines []*Line
	m.keeper.Lines(func(ln *Line) { lines = append(lines, ln) })
	n := 0
	for _, ln := range lines {
		for ln.First != nil {
			ln.First.Abandon(fault.ErrClosed)
			if n++; n%maxAtOnce == 0 {
				m.Exit()
				m.Mu.Lock()
			}
		}
	}
}

// FailAll fails all waiters and ends the renewals, because nothing can be sent any more. The caller holds the mutex.
func (m *Book) FailAll(err error) {
	m.renewals.stop()
	m.keeper.Lines(func(ln *Line) {
		for ln.First != nil {
			ln.First.Abandon(err)
		}
	})
}

// Lines calls f for every line. The caller holds the mutex.
func (m *Book) Lines(f func(*Line)) { m.keeper.Lines(f) }
