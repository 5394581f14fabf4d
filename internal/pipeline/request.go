package pipeline

import "time"

// A Request is one request to a server. The Server owns it from Submit until it is passed to User.HandleReplies. R is the
// implementing type, a pointer to a struct that embeds an Entry.
type Request[R any] interface {
	comparable

	// ListEntry returns the request's Entry, always the same one.
	ListEntry() *Entry[R]

	// IsUrgent reports whether anybody else waits, or may wait, for the outcome.
	IsUrgent() bool

	// GoesFirst reports whether this is a priority request, which is sent ahead of all ordinary requests.
	GoesFirst() bool
}

// An Entry is a server's state for one request. The zero Entry means that the request is not pending.
type Entry[R any] struct {
	owner      *int // points to the length of the list that holds the request; nil if none does
	prev, next R
	resumeAt   time.Time // when to resend a postponed request
}

// ListEntry implements Request.ListEntry for types that embed the Entry.
func (p *Entry[R]) ListEntry() *Entry[R] { return p }

// A list holds requests in the order in which they are to be sent. A request is in at most one list.
//
// The links are in the request's Entry, because container/list would allocate an element for each push.
type list[R Request[R]] struct {
	first, last R
	length      int
}

// push puts a request at the end.
func (l *list[R]) push(r R) {
	var none R
	p := r.ListEntry()
	p.owner, p.prev = &l.length, l.last
	if l.last == none {
		l.first = r
	} else {
		l.last.ListEntry().next = r
	}
	l.last = r
	l.length++
}

// pushFirst puts a request at the front.
func (l *list[R]) pushFirst(r R) {
	var none R
	p := r.ListEntry()
	p.owner, p.next = &l.length, l.first
	if l.first == none {
		l.last = r
	} else {
		l.first.ListEntry().prev = r
	}
	l.first = r
	l.length++
}

// has reports whether a request is in the list.
func (l *list[R]) has(r R) bool { return r.ListEntry().owner == &l.length }

// remove removes a request, which must be in the list.
func (l *list[R]) remove(r R) {
	var none R
	p := r.ListEntry()
	if p.prev == none {
		l.first = p.next
	} else {
		p.prev.ListEntry().next = p.next
	}
	if p.next == none {
		l.last = p.prev
	} else {
		p.next.ListEntry().prev = p.prev
	}
	p.owner, p.prev, p.next = nil, none, none
	l.length--
}

// pop removes and returns the first request. The list must not be empty.
func (l *list[R]) pop() R {
	r := l.first
	l.remove(r)
	return r
}
