package base

import (
	"sync"
	"sync/atomic"
)

// maxWaiting is how many goroutines from one gate may wait for the mutex itself.
const maxWaiting = 1000

// A gate keeps a rush of goroutines away from the mutex. A contended sync.Mutex serves its waiters in order, and on a
// busy machine it takes seconds to serve 100,000 of them. A renewal that waited behind them would come too late.
//
// Invariant: at most maxWaiting+1 goroutines are past the gate and wait for the mutex. The others wait at the gate.
type gate struct {
	waiting  atomic.Int32 // on either side of the gate
	overflow sync.Mutex
}

// lock locks mu.
func (g *gate) lock(mu *sync.Mutex) {
	if g.waiting.Add(1) > maxWaiting {
		g.overflow.Lock()
		defer g.overflow.Unlock()
	}
	mu.Lock()
	g.waiting.Add(-1)
}

// Lock locks the mutex. It is for calls and timers of which there may be any number at once.
func (m *Monitor) Lock() { m.calls.lock(&m.mu) }

// LockAsHolder locks the mutex for a call with which a holder checks or extends its lease. Such calls have a gate of
// their own, so they do not wait for a rush of other calls, and a rush of them delays nobody else.
func (m *Monitor) LockAsHolder() { m.holders.lock(&m.mu) }

// LockFirst locks the mutex without waiting at a gate. It is for the goroutines that send, receive, renew and signal
// losses, whose number does not grow with the number of locks.
func (m *Monitor) LockFirst() { m.mu.Lock() }

// SimulateBurst makes Lock wait as it would behind a rush of goroutines, until end is called. It is for tests.
func (m *Monitor) SimulateBurst() (end func()) {
	m.calls.overflow.Lock()
	m.calls.waiting.Add(maxWaiting)
	return func() {
		m.calls.waiting.Add(-maxWaiting)
		m.calls.overflow.Unlock()
	}
}
