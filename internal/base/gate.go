package base

import (
	"sync"
	"sync/atomic"
)

// maxMutexWaiters is how many goroutines from one gate may wait for the mutex itself.
const maxMutexWaiters = 1000

// A gate keeps a burst of goroutines away from the mutex. A contended sync.Mutex serves its waiters in order, and on a
// busy machine it takes seconds to serve 100,000 of them. A renewal that waited behind them would come too late.
//
// Invariant: at most maxMutexWaiters+1 goroutines are past the gate and wait for the mutex. The others wait at the gate.
type gate struct {
	waiting  atomic.Int32 // goroutines that wait at the gate or for the mutex
	overflow sync.Mutex
}

func (g *gate) lock(mu *sync.Mutex) {
	if g.waiting.Add(1) > maxMutexWaiters {
		g.overflow.Lock()
		defer g.overflow.Unlock()
	}
	mu.Lock()
	g.waiting.Add(-1)
}

// Lock locks the mutex. It is for calls and timers, of which any number may run at once.
func (m *Monitor) Lock() { m.calls.lock(&m.mu) }

// LockAsHolder locks the mutex for a call with which a holder checks or extends its lease. Such calls have their own
// gate, so they neither wait for a burst of other calls nor delay those calls.
func (m *Monitor) LockAsHolder() { m.holders.lock(&m.mu) }

// LockFirst locks the mutex with priority over a burst of calls. It is for the goroutines that send, receive, renew and
// signal losses, whose number does not grow with the number of locks.
func (m *Monitor) LockFirst() { m.mu.Lock() }

// SimulateBurst makes Lock block, as it would behind a burst of goroutines, until end is called. It is for tests.
func (m *Monitor) SimulateBurst() (end func()) {
	m.calls.overflow.Lock()
	m.calls.waiting.Add(maxMutexWaiters)
	return func() {
		m.calls.waiting.Add(-maxMutexWaiters)
		m.calls.overflow.Unlock()
	}
}
