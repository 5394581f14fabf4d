package lock

// A List holds locks in the order in which they came. A lock is in one list at
// most. Guarded by the manager's mutex.
type List struct {
	First, Last *Tenure
	Length      int
}

// Push puts a lock at the end.
func (q *List) Push(l *Tenure) {
	l.list = q
	l.prev = q.Last
	if q.Last == nil {
		q.First = l
	} else {
		q.Last.Next = l
	}
	q.Last = l
	q.Length++
}

// Insert puts a lock before another one.
func (q *List) Insert(l, next *Tenure) {
	l.list, l.prev, l.Next = q, next.prev, next
	if l.prev == nil {
		q.First = l
	} else {
		l.prev.Next = l
	}
	next.prev = l
	q.Length++
}

// Remove takes a lock out, wherever it stands.
func (q *List) Remove(l *Tenure) {
	if l.list != q {
		return
	}
	if l.prev == nil {
		q.First = l.Next
	} else {
		l.prev.Next = l.Next
	}
	if l.Next == nil {
		q.Last = l.prev
	} else {
		l.Next.prev = l.prev
	}
	l.prev, l.Next, l.list = nil, nil, nil
	q.Length--
}
