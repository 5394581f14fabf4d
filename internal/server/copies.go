package server

import "time"

// Copies counts what is under way of one request.
type Copies struct {
	N        int
	Answered bool      // one of them was answered
	Aside    bool      // one of them was refused or has failed, and is about to be sent again
	next     time.Time // no other is made before; zero: no matter
}

// Decides takes in that one of them was answered or has failed, and tells whether
// that counts: the first answer does, or the last failure if there was none.
func (c *Copies) Decides(failed bool) bool {
	c.N--
	if c.Answered || failed && c.N > 0 {
		return false
	}
	c.Answered = true
	return true
}

// Keep tells whether a copy that was refused, or has failed, is sent again, although others
// are under way, which may never be answered. One is enough for that.
func (c *Copies) Keep() bool {
	kept := !c.Aside
	c.Aside = true
	return kept
}

// IsAnswered tells that another copy was answered before this one was sent, which is
// dropped then.
func (a *Attempt) IsAnswered() bool {
	if a.Copies == nil || !a.Copies.Answered {
		return false
	}
	a.Copies.N--
	return true
}

// IsNeeded tells of an extension that has failed whether it is sent again.
func (a *Attempt) IsNeeded() bool {
	return !a.Copies.Answered && (a.Copies.N <= 1 || a.Copies.Keep())
}

// One is sent over yet another connection up to copiesAtOnce times as soon as those
// before it have stalled, and then after twice as long each time, up to maxCopies: a
// client may keep many connections that are dead, and Redis may stand still.
const (
	CopiesAtOnce = 3
	MaxCopies    = 8
)

// More tells whether another copy is to be made, and else when there may be.
func (c *Copies) More(now time.Time, stall time.Duration, most int) (bool, time.Time) {
	switch {
	case c.Answered || c.N >= most:
		return false, time.Time{}
	case c.N < CopiesAtOnce:
	case c.next.IsZero():
		c.next = now.Add(stall)
		return false, c.next
	case now.Before(c.next):
		return false, c.next
	default:
		c.next = now.Add(stall << (c.N - CopiesAtOnce + 1))
	}
	c.N++
	return true, c.next
}

// isOpen reports whether no copy of the request was answered.
func (a *Attempt) isOpen() bool { return a.Copies == nil || !a.Copies.Answered }
