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
	m := l.book
	m.Mu.Lock()
	now := time.Now()
	l.CheckLease(now)
	switch {
	case l.left:
		m.Exit()
		return fault.ErrNotHeld
	case l.state == Waiting:
		l.Abandon(fault.ErrReleased)
	case l.state == Held && l.isEntered():
		l.stepAside()
	case l.state == Held:
		l.End()
	case l.state == Lost:
		err := fault.Causes(fault.ErrNotHeld, l.reason)
		l.End()
		m.ExitAndSend(ctx, min(l.TTL, MaxUnlock))
		return err
	default:
		m.Mu.Unlock()
		return fault.ErrNotHeld
	}
	released := l.InRedis()
	if released.state != Leaving { // there was nothing to clean up, or others here read on
		m.Exit()
		return nil
	}
	released.AwaitRelease(now)
	return released.ExitAndWait(ctx)
}

// AwaitRelease records that a caller is about to wait for the release of a leaving tenure.
func (l *Tenure) AwaitRelease(now time.Time) {
	l.book.unlocking.add(l.book, l, now)
	l.Agent.Awaited()
}

// ExitAndWait follows AwaitRelease. It releases the mutex and returns the outcome, or an error once ctx has ended.
func (l *Tenure) ExitAndWait(ctx context.Context) error {
	m := l.book
	if ctx.Done() != nil {
		stop := context.AfterFunc(ctx, func() {
			m.Mu.Lock()
			defer m.Exit()
			l.AnswerUnlock(fault.OfContext(ctx, errGoesOn))
		})
		defer stop()
	}
	sendRest := m.SendRest
	m.Exit()
	if sendRest != nil {
		go sendRest() // it ends with the client's time-outs, which are no bound for this call
	}
	l.cleaned.Wait()
	return l.cleanErr
}

// MaxUnlock is how long Unlock waits for Redis to confirm, where the TTL is longer.
const MaxUnlock = 10 * time.Second

// MaxTry is how long TryLock waits for Redis's answer, where the TTL is longer.
const MaxTry = 5 * time.Second

// unlocking are the locks for whose release somebody waits in Unlock, and those for
// which somebody waits in TryLock. One timer watches over all of them. Guarded by the
// manager's mutex.
type unlocking struct {
	locks List
	timer *time.Timer
	at    time.Time // when the timer runs; zero: it does not
}

// AnswerBy returns until when Unlock or TryLock waits.
func (l *Tenure) AnswerBy() time.Time { return l.book.opened.Add(l.deadline) }

// add has Unlock wait until confirmed is called, which is to be a TTL from now
// at the latest.
func (u *unlocking) add(m *Book, l *Tenure, now time.Time) {
	l.unlocking, l.deadline = true, m.since(now)+min(l.TTL, MaxUnlock)
	l.cleaned.Add(1)
	u.locks.Push(l)
	u.setTimer(m, l.AnswerBy(), now)
}

// try has TryLock wait for a TTL at most: what is granted later is of no use.
func (u *unlocking) try(m *Book, l *Tenure, now time.Time) {
	l.deadline = m.since(now) + min(l.TTL, MaxTry)
	u.locks.Push(l)
	u.setTimer(m, l.AnswerBy(), now)
}

// setTimer has the timer run at the given time, or sooner. It is hardly ever
// set: all is answered long before it runs, and it is left to run.
func (u *unlocking) setTimer(m *Book, at, now time.Time) {
	if !u.at.IsZero() && !at.Before(u.at) {
		return
	}
	u.at = at
	if u.timer == nil {
		u.timer = time.AfterFunc(at.Sub(now), m.unlockOverdue)
	} else {
		u.timer.Reset(at.Sub(now))
	}
}

// unlockOverdue lets those return who have waited for as long as they are to.
func (m *Book) unlockOverdue() {
	m.Mu.Lock()
	defer m.Exit()
	u := &m.unlocking
	u.at = time.Time{}
	now := time.Now()
	var next *Tenure
	for l := u.locks.First; l != nil; {
		following := l.Next
		if !now.Before(l.AnswerBy()) && l.unlocking {
			l.AnswerUnlock(fault.Causes(
				fmt.Errorf("%w within %v, the manager goes on until the lease ends", fault.ErrNoAnswer, min(l.TTL, MaxUnlock)),
				context.DeadlineExceeded,
			))
		} else if !now.Before(l.AnswerBy()) {
			l.Abandon(l.InRedis().Agent.Overdue(min(l.TTL, MaxTry)))
		} else if next == nil || l.AnswerBy().Before(next.AnswerBy()) {
			next = l
		}
		l = following
	}
	if next != nil {
		u.setTimer(m, next.AnswerBy(), now)
	}
}

// AnswerUnlock lets Unlock return, once.
func (l *Tenure) AnswerUnlock(err error) {
	if !l.unlocking {
		return
	}
	u := &l.book.unlocking
	l.unlocking, l.cleanErr = false, err
	u.locks.Remove(l)
	if c := l.book.crowd(); c != nil {
		c.released = append(c.released, l)
	} else {
		l.cleaned.Done()
	}
	u.tidy(l.book)
}

// tidy stops the timer of a manager that is closed.
func (u *unlocking) tidy(m *Book) {
	if m.Closed && u.locks.Length == 0 && u.timer != nil {
		u.timer.Stop()
		u.at = time.Time{}
	}
}

// AllAwaited yields the tenures for which a caller waits in Unlock or TryLock.
func (m *Book) AllAwaited(yield func(*Tenure) bool) {
	for l := m.unlocking.locks.First; l != nil; l = l.Next {
		if !yield(l) {
			return
		}
	}
}
