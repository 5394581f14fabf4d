package lock

// A List holds leases in order of arrival. A lease is in at most one list. A List is guarded by the manager's mutex.
//
// The links are fields of the lease, because container/list would allocate an element for each push.
type List struct {
	First, Last *Lease
	Length      int
}

// Push appends l to the list.
func (list *List) Push(l *Lease) {
	l.list = list
	l.prev = list.Last
	if list.Last == nil {
		list.First = l
	} else {
		list.Last.Next = l
	}
	list.Last = l
	list.Length++
}

// Insert puts l before next.
func (list *List) Insert(l, next *Lease) {
	l.list, l.prev, l.Next = list, next.prev, next
	if l.prev == nil {
		list.First = l
	} else {
		l.prev.Next = l
	}
	next.prev = l
	list.Length++
}

// Remove takes l out of the list, if it is in it.
func (list *List) Remove(l *Lease) {
	if l.list != list {
		return
	}
	if l.prev == nil {
		list.First = l.Next
	} else {
		l.prev.Next = l.Next
	}
	if l.Next == nil {
		list.Last = l.prev
	} else {
		l.Next.prev = l.prev
	}
	l.prev, l.Next, l.list = nil, nil, nil
	list.Length--
}

// Before returns the lease before l. It returns nil if l is the first, or is not in this list.
func (list *List) Before(l *Lease) *Lease {
	if l.list != list {
		return nil
	}
	return l.prev
}
