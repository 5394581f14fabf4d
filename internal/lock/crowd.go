package lock

import "sync"

// A crowd are callers who get their answers all at once. Each of them wants the mutex next, as
// a rule, and would stand before it if he were woken while it is held. A few are woken at
// once: that is quicker for them.
type crowd struct {
	released []*Tenure // wait in Unlock
	settled  []settlement
}

// A settlement is what Wait returns.
type settlement struct {
	outcome *outcome
	result  Result
	settled chan struct{} // nil: nobody has asked for it
}

// crowdSize is how many requests are answered together to a crowd.
const crowdSize = 16

var crowds = sync.Pool{New: func() any { return new(crowd) }}

// Expect has those whose requests are about to be answered woken by exit, if they are a crowd.
// The caller holds the mutex.
func (book *Book) Expect(answers int) {
	if book.Mu.Waker() == nil && answers >= crowdSize {
		book.Mu.WakeBy(crowds.Get().(*crowd))
	}
}

// crowd returns whom exit is to wake, or nil: they are woken at once.
func (book *Book) crowd() *crowd {
	c, _ := book.Mu.Waker().(*crowd)
	return c
}

func (s settlement) tell() {
	s.outcome.tell(s.result)
	if s.settled != nil {
		close(s.settled)
	}
}

// Wake starts with those who are done, so that the new holders run first.
func (c *crowd) Wake() {
	for _, t := range c.released {
		t.cleaned.Done()
	}
	for _, s := range c.settled {
		s.tell()
	}
	clear(c.released)
	clear(c.settled)
	c.released, c.settled = c.released[:0], c.settled[:0]
	crowds.Put(c)
}
