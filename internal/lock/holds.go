package lock

import "time"

// holds tracks the held tenures by when their loss is due, with one timer for all of them. It is guarded by the
// manager's mutex.
//
// Invariant: a tenure is in recent or in the heap exactly while it is held, and the timer fires at its loss or sooner.
// So a loss is signalled and logged when it happens, whether or not anybody checks.
//
// Most tenures are released long before any loss is due. So they are only listed at first, and those that remain move
// into the heap when the timer fires. A loss is signalled only after that, so at most maxAtOnce are listed. An extension
// leaves a tenure in place until its old time comes up. So a tenure that is renewed again and again costs one move per
// TTL.
type holds struct {
	recent List
	due    []dueLoss // a heap, the earliest first
	base   time.Time
	timer  *time.Timer
	at     time.Duration // when the timer fires; 0 if it is not set
	empty  chan struct{} // closed once no lock is held; nil unless Shutdown waits
}

// A dueLoss is an entry of the heap. It is kept small, because there may be many.
type dueLoss struct {
	at   time.Duration // since base
	lock *Tenure
}

// lossMargin is how long before ValidUntil the loss is signalled, so that the
// signal is there by then.
func lossMargin(ttl time.Duration) time.Duration { return min(ttl/50, 5*time.Millisecond) }

// lossDue returns when the loss of a held tenure is due, given its current lease.
func (h *holds) lossDue(t *Tenure) time.Duration {
	return t.ValidUntil.Add(-lossMargin(t.TTL)).Sub(h.base)
}

// add starts to track a tenure that has just been granted.
func (h *holds) add(book *Book, t *Tenure, now time.Time) {
	if h.base.IsZero() {
		h.base = now.Add(-time.Second) // so that nothing is ever due at 0
	}
	t.holdAt = -1
	h.recent.Push(t)
	h.shorten(maxAtOnce)
	h.setTimer(book, h.lossDue(t), now)
}

// shorten moves the oldest of the recent tenures into the heap, until no more than n are left.
func (h *holds) shorten(n int) {
	for h.recent.Length > n {
		t := h.recent.First
		h.recent.Remove(t)
		h.due = append(h.due, dueLoss{h.lossDue(t), t})
		h.up(len(h.due) - 1)
	}
}

// count returns how many locks are held.
func (h *holds) count() int { return h.recent.Length + len(h.due) }

// remove stops tracking a tenure that is no longer held.
func (h *holds) remove(book *Book, t *Tenure) {
	if t.holdAt < 0 {
		h.recent.Remove(t)
	} else {
		h.removeDue(int(t.holdAt))
	}
	if h.count() == 0 && h.empty != nil {
		close(h.empty)
		h.empty = nil
	}
	if book.Closed {
		h.stopUnused()
	}
}

func (h *holds) removeDue(i int) {
	last := len(h.due) - 1
	moved := h.due[last]
	h.due[last] = dueLoss{}
	h.due = h.due[:last]
	if i != last {
		h.due[i] = moved
		h.down(i)
		h.up(int(moved.lock.holdAt))
	}
}

// stopUnused stops the timer if nothing is held, so that it does not keep a closed manager in memory.
func (h *holds) stopUnused() {
	if h.count() == 0 && h.timer != nil {
		h.timer.Stop()
		h.at = 0
	}
}

// setTimer makes the timer fire at due or sooner. Most locks are released long before that, so the timer is left
// running and rarely needs to be set.
func (h *holds) setTimer(book *Book, due time.Duration, now time.Time) {
	if h.at != 0 && h.at <= due {
		return
	}
	h.at = max(due, 1)
	wait := h.at - now.Sub(h.base)
	if h.timer == nil {
		h.timer = time.AfterFunc(wait, book.losses)
	} else {
		h.timer.Reset(wait)
	}
}

// losses signals the losses that are due. The timer calls it, without the mutex.
func (book *Book) losses() {
	book.Mu.LockFirst()
	defer book.Exit()
	h := &book.holds
	h.at = 0
	now := time.Now()
	h.shorten(0)
	for len(h.due) > 0 && h.due[0].at <= now.Sub(h.base) {
		t := h.due[0].lock
		if at := h.lossDue(t); at > h.due[0].at { // extended in the meantime
			h.due[0].at = at
			h.down(0)
			continue
		}
		t.LoseIfExpired(now.Add(lossMargin(t.TTL)))
	}
	if len(h.due) > 0 {
		h.setTimer(book, h.due[0].at, now)
	}
}

func (h *holds) put(i int, e dueLoss) {
	h.due[i] = e
	e.lock.holdAt = int32(i)
}

func (h *holds) up(i int) {
	e := h.due[i]
	for i > 0 && e.at < h.due[(i-1)/2].at {
		h.put(i, h.due[(i-1)/2])
		i = (i - 1) / 2
	}
	h.put(i, e)
}

func (h *holds) down(i int) {
	e := h.due[i]
	for {
		child := 2*i + 1
		if child+1 < len(h.due) && h.due[child+1].at < h.due[child].at {
			child++
		}
		if child >= len(h.due) || e.at <= h.due[child].at {
			break
		}
		h.put(i, h.due[child])
		i = child
	}
	h.put(i, e)
}

// AllHeld yields the held tenures. They may end during the iteration.
func (book *Book) AllHeld(yield func(*Tenure) bool) {
	h := &book.holds
	locks := make([]*Tenure, 0, h.count())
	for t := h.recent.First; t != nil; t = t.Next {
		locks = append(locks, t)
	}
	for _, due := range h.due {
		locks = append(locks, due.lock)
	}
	for _, t := range locks {
		if t.state == Held && !yield(t) {
			return
		}
	}
}

// released returns a channel that is closed once no lock is held.
func (h *holds) released() <-chan struct{} {
	if h.count() == 0 {
		return noLockEnded
	}
	if h.empty == nil {
		h.empty = make(chan struct{})
	}
	return h.empty
}

// Holding returns how many locks are held.
func (book *Book) Holding() int { return book.holds.count() }

// HoldingSince returns when the oldest held lock was acquired, or the zero time if that was long ago or very many
// locks ago. At least one lock must be held.
func (book *Book) HoldingSince() time.Time {
	if len(book.holds.due) > 0 {
		return time.Time{}
	}
	return book.holds.recent.First.HeldSince()
}
