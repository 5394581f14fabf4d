package lock

import (
	"context"
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/fault"
)

// Unlock releases the lock to the next in line.
func (l *Lock) Unlock() error {
	if err := l.Relinquish(context.Background()); err != nil {
		return NewError(CallUnlock, l.Name(), err)
	}
	return nil
}

// Release is Unlock, but waits for no longer than ctx lasts.
func (l *Lock) Release(ctx context.Context) error {
	if err := l.Relinquish(ctx); err != nil {
		return NewError(CallRelease, l.Name(), err)
	}
	return nil
}

// Relinquish is Release, but its error names neither the call nor the key. The caller does not hold the mutex.
func (l *Lock) Relinquish(ctx context.Context) error {
	if l.isNone() {
		return fault.ErrNotHeld
	}
	if ctx == nil {
		return fault.Invalid("context is nil")
	}
	if l.bundle != nil {
		return l.unlockAll(ctx)
	}
	book := l.book
	book.Mu.Lock()
	now := time.Now()
	l.LoseIfExpired(now)
	if l.left || l.state == Leaving || l.state == Gone {
		book.Exit()
		return fault.ErrNotHeld
	}
	if l.state == Lost {
		err := fault.Causes(fault.ErrNotHeld, l.reason)
		l.letGo()
		book.ExitAndSend(ctx, min(l.TTL, MaxUnlock))
		return err
	}
	l.letGo()
	released := l.InRedis()
	if released.state != Leaving { // there was nothing to clean up, or other locks still use the tenure
		released.exitWhenFormed(ctx)
		return nil
	}
	released.AwaitRelease(now)
	return released.ExitAndWait(ctx)
}

// exitWhenFormed releases the mutex. If the tenure's relay does not know yet who follows, it waits for Redis to say so, as
// it would otherwise have waited for the release. A caller that wants the key again then joins the line together with
// its followers. A round trip earlier it would land among the callers of the previous process, and the runs of both would
// get shorter with each turn. The lock is released in any case, so there is no error.
func (t *Tenure) exitWhenFormed(ctx context.Context) {
	var formed <-chan struct{}
	var most time.Duration
	if c := t.Cohort; c != nil && c.Relay != nil {
		formed, most = c.Relay.Forming()
	}
	t.book.Exit()
	if formed == nil {
		return
	}
	late := time.NewTimer(min(most, MaxUnlock))
	defer late.Stop()
	select {
	case <-formed:
	case <-late.C:
	case <-ctx.Done():
	}
}

// letGo ends a lock for its caller. Every unlock goes through it, so that no tenure ends while another lock uses it.
func (l *Lock) letGo() {
	switch {
	case l.left:
	case l.state == Waiting:
		l.Abandon(fault.ErrReleased)
	case l.state == Held && l.isEntered():
		l.stepAside()
	case l.state == Lost && l.Cohort != nil && !l.IsMember():
		l.left = true
		l.EndLostCohort()
	case l.state == Held, l.state == Lost:
		l.End()
	}
}

// AwaitRelease records that a caller is about to wait for the release of a leaving tenure.
func (t *Tenure) AwaitRelease(now time.Time) {
	t.book.unlocking.add(t.book, t, now)
	t.Agent.Awaited()
}

// ExitAndWait follows AwaitRelease. It releases the mutex and returns the outcome, or an error once ctx has ended.
func (t *Tenure) ExitAndWait(ctx context.Context) error {
	book := t.book
	if ctx.Done() != nil {
		stop := context.AfterFunc(ctx, func() {
			book.Mu.Lock()
			defer book.Exit()
			t.AnswerUnlock(fault.OfContext(ctx, errGoesOn))
		})
		defer stop()
	}
	sendRest := book.SendRest
	book.Exit()
	if sendRest != nil {
		go sendRest() // only the client's timeouts bound it, and this call must not wait for those
	}
	t.cleaned.Wait()
	return t.cleanErr
}

// MaxUnlock is how long Unlock waits for Redis to confirm, unless the TTL is shorter.
const MaxUnlock = 10 * time.Second

// MaxTry is how long TryLock waits for Redis's answer, unless the TTL is shorter.
const MaxTry = 5 * time.Second

// unlocking lists the tenures for which a caller waits in Unlock or TryLock. One timer watches all their deadlines. It
// is guarded by the manager's mutex.
type unlocking struct {
	locks List
	timer *time.Timer
	at    time.Time // when the timer fires; zero if it is not set
}

// AnswerBy returns until when Unlock or TryLock waits.
func (t *Tenure) AnswerBy() time.Time { return t.book.opened.Add(t.deadline) }

// add makes Unlock wait until AnswerUnlock is called, which happens within one TTL.
func (u *unlocking) add(book *Book, t *Tenure, now time.Time) {
	t.unlocking, t.deadline = true, book.since(now)+min(t.TTL, MaxUnlock)
	t.cleaned.Add(1)
	u.locks.Push(t)
	u.setTimer(book, t.AnswerBy(), now)
}

// try limits the wait of TryLock to one TTL at most, because a later grant is of no use.
func (u *unlocking) try(book *Book, t *Tenure, now time.Time) {
	t.deadline = book.since(now) + min(t.TTL, MaxTry)
	u.locks.Push(t)
	u.setTimer(book, t.AnswerBy(), now)
}

// setTimer makes the timer fire at the given time or sooner. Answers usually come long before that, so the timer is
// left running and rarely needs to be set.
func (u *unlocking) setTimer(book *Book, at, now time.Time) {
	if !u.at.IsZero() && !at.Before(u.at) {
		return
	}
	u.at = at
	if u.timer == nil {
		u.timer = time.AfterFunc(at.Sub(now), book.unlockOverdue)
	} else {
		u.timer.Reset(at.Sub(now))
	}
}

// unlockOverdue fails the calls whose deadline has passed.
func (book *Book) unlockOverdue() {
	book.Mu.LockFirst()
	defer book.Exit()
	u := &book.unlocking
	u.at = time.Time{}
	now := time.Now()
	var next *Tenure
	rest := u.locks.Length - maxAtOnce
	for t := u.locks.First; t != nil; {
		if u.locks.Length <= rest { // others get the mutex, and the timer fires again at once
			u.setTimer(book, now, now)
			return
		}
		following := t.Next
		if !now.Before(t.AnswerBy()) && t.unlocking {
			t.AnswerUnlock(fault.Causes(
				fmt.Errorf("%w within %v, the manager goes on until the lease ends", fault.ErrNoAnswer, min(t.TTL, MaxUnlock)),
				context.DeadlineExceeded,
			))
		} else if !now.Before(t.AnswerBy()) {
			t.Abandon(t.overdue())
		} else if next == nil || t.AnswerBy().Before(next.AnswerBy()) {
			next = t
		}
		t = following
	}
	if next != nil {
		u.setTimer(book, next.AnswerBy(), now)
	}
}

// AnswerUnlock lets Unlock return, once.
func (t *Tenure) AnswerUnlock(err error) {
	if !t.unlocking {
		return
	}
	u := &t.book.unlocking
	t.unlocking, t.cleanErr = false, err
	u.locks.Remove(t)
	if c := t.book.crowd(); c != nil {
		c.released = append(c.released, t)
	} else {
		t.cleaned.Done()
	}
	u.tidy(t.book)
}

// tidy stops the timer of a manager that is closed.
func (u *unlocking) tidy(book *Book) {
	if book.Closed && u.locks.Length == 0 && u.timer != nil {
		u.timer.Stop()
		u.at = time.Time{}
	}
}

// AllAwaited yields the tenures for which a caller waits in Unlock or TryLock.
func (book *Book) AllAwaited(yield func(*Tenure) bool) {
	for t := book.unlocking.locks.First; t != nil; t = t.Next {
		if !yield(t) {
			return
		}
	}
}

// overdue returns why a TryLock had no answer in time.
func (t *Tenure) overdue() error {
	within := min(t.TTL, MaxTry)
	if t.IsGuest() { // it has waited for a longer lease
		return fault.NoAnswerWithin(within)
	}
	return t.Agent.Overdue(within)
}
