package lock

import (
	"sync"
	"time"
)

// Result is that of the public package, which says what it has.
type Result struct {
	Err        error
	Token      int64
	ValidUntil time.Time
	Waited     time.Duration
}

// outcome is a Result that is told once and read any number of times. Whoever comes before it is told gets it over a
// channel of one, and puts it back. The channel is there only while somebody is blocked on it.
type outcome struct {
	mu      sync.Mutex // guards what follows
	told    *Result
	results chan *Result
}

// tell is called once.
func (o *outcome) tell(r Result) {
	o.mu.Lock()
	results := o.results
	o.told, o.results = &r, nil
	o.mu.Unlock()
	if results != nil {
		results <- &r
	}
}

func (o *outcome) read() Result {
	o.mu.Lock()
	if o.told == nil && o.results == nil {
		o.results = make(chan *Result, 1)
	}
	r, results := o.told, o.results
	o.mu.Unlock()
	if r == nil {
		r = <-results
		results <- r
	}
	return *r
}
