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

// An answer is the Result that a caller gets. It is guarded by the manager's mutex, but constant in a part of a multi-key
// lock, which no caller sees.
type answer struct {
	Result
	told bool // Wait has returned it, so it no longer changes; a Lock has no room for this flag
}

// An outcome is an answer that is set once and read any number of times. A reader that arrives before the result
// receives it from a channel of capacity one, and puts it back. The channel exists only while a reader is blocked.
type outcome struct {
	mu      sync.Mutex // guards the fields below
	result  *answer
	results chan *answer
}

// set stores the result and wakes the readers. It is called once.
func (o *outcome) set(result Result) {
	r := answer{Result: result}
	o.mu.Lock()
	results := o.results
	o.result, o.results = &r, nil
	o.mu.Unlock()
	if results != nil {
		results <- &r
	}
}

func (o *outcome) read() *answer {
	o.mu.Lock()
	if o.result == nil && o.results == nil {
		o.results = make(chan *answer, 1)
	}
	r, results := o.result, o.results
	o.mu.Unlock()
	if r == nil {
		r = <-results
		results <- r
	}
	return r
}
