package pipeline

import "time"

// A Request is one request to a server. The Server owns it from Submit until it is passed to User.TakeIn. R is the
// implementing type, a pointer to a struct that embeds an Entry.
type Request[R any] interface {
	comparable

	// Place returns the request's Entry, which is always the same one.
	Place() *Entry[R]

	// IsUrgent reports whether anybody else waits, or may wait, for the outcome.
	IsUrgent() bool

	// GoesFirst reports whether the request is sent ahead of all ordinary requests, however many there are.
	GoesFirst() bool
}

// An Entry is a server's state for one request. The zero Entry means that the request is not pending.
type Entry[R any] struct {
	in         *int // points to the length of the list that holds the request; nil if none does
	prev, next R
	resumeAt   time.Time // when to resend a request that was put aside
}

// Place implements Request.Place for types that embed the Entry.
func (p *Entry[R]) Place() *Entry[R] { return p }

// A list holds requests in the order in which they are to be sent. A request is in one at most.
type list[R Request[R]] struct {
	first, last R
	length      int
}

// push puts a request at the end.
func (q *list[R]) push(r R) {
	var none R
	p := r.Place()
	p.in, p.prev = &q.length, q.last
	if q.last == none {
		q.first = r
	} else {
		q.last.Place().next = r
	}
	q.last = r
	q.length++
}

// pushFirst puts a request at the front.
func (q *list[R]) pushFirst(r R) {
	var none R
	p := r.Place()
	p.in, p.next = &q.length, q.first
	if q.first == none {
		q.last = r
	} else {
		q.first.Place().prev = r
	}
	q.first = r
	q.length++
}

// has reports whether a request is in the list.
func (q *list[R]) has(r R) bool { return r.Place().in == &q.length }

// remove takes a request out, wherever it stands.
func (q *list[R]) remove(r R) {
	var none R
	p := r.Place()
	if p.prev == none {
		q.first = p.next
	} else {
		p.prev.Place().next = p.next
	}
	if p.next == none {
		q.last = p.prev
	} else {
		p.next.Place().prev = p.prev
	}
	p.in, p.prev, p.next = nil, none, none
	q.length--
}

// pop takes out the first request. There has to be one.
func (q *list[R]) pop() R {
	r := q.first
	q.remove(r)
	return r
}
