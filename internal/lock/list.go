package lock

// A List holds locks in the order in which they came. A lock is in one list at
// most. Guarded by the manager's mutex.
type List struct {
	First, Last *Tenure
	Length      int
}

// Push puts a lock at the end.
func (q *List) Push(t *Tenure) {
	t.list = q
	t.prev = q.Last
	if q.Last == nil {
		q.First = t
	} else {
		q.Last.Next = t
	}
	q.Last = t
	q.Length++
}

// Insert puts a lock before another one.
func (q *List) Insert(t, next *Tenure) {
	t.list, t.prev, t.Next = q, next.prev, next
	if t.prev == nil {
		q.First = t
	} else {
		t.prev.Next = t
	}
	next.prev = t
	q.Length++
}

// Remove takes a lock out, wherever it stands.
func (q *List) Remove(t *Tenure) {
	if t.list != q {
		return
	}
	if t.prev == nil {
		q.First = t.Next
	} else {
		t.prev.Next = t.Next
	}
	if t.Next == nil {
		q.Last = t.prev
	} else {
		t.Next.prev = t.prev
	}
	t.prev, t.Next, t.list = nil, nil, nil
	q.Length--
}
