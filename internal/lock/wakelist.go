package lock

import "sync"

// A wakeList has callers that get their answers at the same time. Each of them usually needs the mutex next, and
// would block on it if it were woken while the mutex is held. A small group is woken immediately, which is faster.
// With 256 callers, a lock takes 5 to 10 % more CPU time without wake lists (BenchmarkUncontended).
type wakeList struct {
	released []*Lease // leases whose callers wait in Unlock
	settled  []pendingResult
}

// A pendingResult is a result that is about to be delivered to Wait and Settled.
type pendingResult struct {
	outcome *outcome
	result  Result
	settled chan struct{} // nil unless Settled was called
}

// minAnswersToDeferWake is the number of simultaneous answers from which callers are woken only after the mutex is released.
const minAnswersToDeferWake = 16

var wakeLists = sync.Pool{New: func() any { return new(wakeList) }}

// ExpectAnswers announces that some requests are about to be answered. If there are many, their callers are not woken
// until UnlockAndRun.
func (table *Table) ExpectAnswers(answers int) {
	table.Mu.AssertHeld()
	if table.Mu.Waker() == nil && answers >= minAnswersToDeferWake {
		table.Mu.SetWaker(wakeLists.Get().(*wakeList))
	}
}

// wakeList returns the callers that UnlockAndRun will wake, or nil if callers are woken immediately.
func (table *Table) wakeList() *wakeList {
	c, _ := table.Mu.Waker().(*wakeList)
	return c
}

func (s pendingResult) deliver() {
	s.outcome.set(s.result)
	if s.settled != nil {
		close(s.settled)
	}
}

// Wake wakes the callers. It starts with the callers in Unlock, so that the new holders run first.
func (c *wakeList) Wake() {
	for _, l := range c.released {
		l.releaseDone.Done()
	}
	for _, s := range c.settled {
		s.deliver()
	}
	clear(c.released)
	clear(c.settled)
	c.released, c.settled = c.released[:0], c.settled[:0]
	wakeLists.Put(c)
}
