package lock

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/pipeline"
)

// Close ends the manager at once: it fails all who wait with ErrClosed, stops renewals, also of locks that are in
// use, and returns when every goroutine of the manager has ended.
func (m *Manager) Close() error {
	if err := m.close(); err != nil {
		return NewError(CallClose, "", err)
	}
	return nil
}

func (m *Manager) close() error {
	m.mu.Lock()
	if m.closing {
		m.mu.Unlock()
		<-m.closeDone
		return nil
	}
	defer close(m.closeDone)
	m.closing, m.stopping = true, true
	m.turnAway()
	m.closed = true
	m.sending.Close()
	m.forgetLeavers()
	for _, s := range m.shards {
		s.Close()
	}
	m.holds.stopUnused()
	m.renewals.stop()
	m.resting.stop()
	m.allLines(func(ln *line) {
		ln.stopTimer()
	})
	m.slow.stop()
	m.notices.stop()
	m.exit()

	began := time.Now()
	return m.endObserving(began, m.endAll())
}

const (
	// closeWithin is how long Close takes at most.
	closeWithin = 1900 * time.Millisecond

	// closeWaits is how long Close waits for what is under way before it sends over
	// other connections what is left.
	closeWaits = closeWithin / 2
)

// endAll has Redis told what it has to know, and ends and joins the goroutines, as far as
// that can be done in time.
func (m *Manager) endAll() error {
	within, cancel := context.WithTimeout(context.Background(), closeWithin)
	defer cancel()
	firstHalf, cancel := context.WithTimeout(within, closeWaits)
	defer cancel()

	answered := joins(firstHalf, m.sending.Join)
	m.mu.Lock()
	m.drained = true
	m.sending.Drained()
	if !answered {
		m.foresee()
	}
	m.mu.Unlock()
	ended := joins(within, m.drain)

	m.endQuit()
	ended = joins(within, func() {
		for _, s := range m.shards {
			s.events.Close()
		}
		m.listening.Wait()
	}) && ended
	ended = joins(within, m.sending.Join) && ended

	m.mu.Lock()
	defer m.mu.Unlock()
	m.endCtx()
	m.sending.Context = context.Background() // of what follows from answers that are still to come
	if !ended && m.closeErr == nil && !m.settled() {
		m.closeErr = noAnswerWithin(closeWithin)
	}
	return m.closeErr
}

// hasClosed tells that Close is done.
func (m *Manager) hasClosed() bool {
	return closed(m.closeDone)
}

// turnAway has leaders resign, and fails all who wait, a number at a time: others have
// something to do meanwhile. The caller holds m.mu, and has seen to it that nobody comes in.
func (m *Manager) turnAway() {
	m.endServing()
	for _, s := range m.stays.keys {
		m.letGo(s)
	}
	for l := m.bundles.first; l != nil; l = l.next {
		l.bundle.end(ErrClosed)
	}
	for c := range m.relays {
		for _, l := range c.lock.members() {
			if l.state == waiting {
				m.abandon(l, ErrClosed)
			}
		}
	}
	var lines []*line
	m.allLines(func(ln *line) { lines = append(lines, ln) })
	n := 0
	for _, ln := range lines {
		for ln.first != nil {
			m.abandon(ln.first, ErrClosed)
			if n++; n%pipeline.MaxBatch == 0 {
				m.exit()
				m.mu.Lock()
			}
		}
	}
}

// settled tells whether all requests were answered that matter, of a quorum by enough
// nodes. The caller holds m.mu.
func (m *Manager) settled() bool {
	idle := 0
	for _, s := range m.shards {
		owes := s.Owes()
		for _, b := range s.UnderWay() {
			for _, o := range b.Requests {
				matters := !o.extends() && o.kind != opProbe
				owes = owes || matters && (o.copies == nil || !o.copies.settled)
			}
		}
		if !owes {
			idle++
		}
	}
	return m.keeper.suffice(idle)
}

// foresee releases what acquires may take that have not been answered: this process
// may end before they are. If they are, what they have taken is released once more.
// The caller holds m.mu.
func (m *Manager) foresee() {
	for _, s := range m.shards {
		for _, b := range s.UnderWay() {
			for _, o := range b.Requests {
				if l := o.lock; o.acquires() && l.state == leaving && l.inFlight && !l.hasChosenValue() {
					x := m.ghostOf(l)
					x.joined = o.join || l.joined
					m.submit(&op{kind: opRelease, lock: x})
				}
			}
		}
	}
}

// drain sends what is left, now that the senders have ended. What one server answers may
// call for something from another.
func (m *Manager) drain() {
	for busy := true; busy; {
		m.mu.Lock()
		shards := slices.Clone(m.shards)
		m.mu.Unlock()
		sent := make([]bool, len(shards))
		var senders sync.WaitGroup
		for i, s := range shards {
			senders.Go(func() { sent[i] = s.Drain() })
		}
		senders.Wait()
		busy = slices.Contains(sent, true)
	}
}

// joins calls f in a goroutine of its own and tells whether it has returned by then.
func joins(ctx context.Context, f func()) bool {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}
