package lock

import (
	"sync"
	"time"
)

// Result mirrors the public type, which documents the fields.
type Result struct {
	Err        error
	Token      int64
	ValidUntil time.Time
	Waited     time.Duration
}

// An outcome is a Result that is set once and read any number of times. A reader that arrives before the result
// receives it from a channel of capacity one, and puts it back. The channel exists only while a reader is blocked.
type outcome struct {
	mu      sync.Mutex // guards the fields below
	result  *Result
	results chan *Result
}

// set stores the result and wakes the readers. It is called once.
func (o *outcome) set(r Result) {
	o.mu.Lock()
	results := o.results
	o.result, o.results = &r, nil
	o.mu.Unlock()
	if results != nil {
		results <- &r
	}
}

func (o *outcome) read() Result {
	o.mu.Lock()
	if o.result == nil && o.results == nil {
		o.results = make(chan *Result, 1)
	}
	r, results := o.result, o.results
	o.mu.Unlock()
	if r == nil {
		r = <-results
		results <- r
	}
	return *r
}
