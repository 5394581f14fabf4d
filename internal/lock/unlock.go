package lock

import (
	"context"
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// Unlock releases the lock to the next in line.
func (l *Lock) Unlock() error {
	if err := l.unlock(context.Background()); err != nil {
		return NewError(CallUnlock, l.Key(), err)
	}
	return nil
}

// Release is Unlock, but waits for no longer than ctx lasts.
func (l *Lock) Release(ctx context.Context) error {
	if err := l.unlock(ctx); err != nil {
		return NewError(CallRelease, l.Key(), err)
	}
	return nil
}

func (l *Lock) unlock(ctx context.Context) error {
	if l.isNone() {
		return ErrNotHeld
	}
	if ctx == nil {
		return Invalid("context is nil")
	}
	if l.bundle != nil {
		return l.unlockAll(ctx)
	}
	m := l.manager
	m.mu.Lock()
	now := time.Now()
	l.checkLease(now)
	switch {
	case l.left:
		m.exit()
		return ErrNotHeld
	case l.state == waiting:
		m.abandon(l, ErrReleased)
	case l.state == held && l.isEntered():
		m.stepAside(l)
	case l.state == held && m.layBy(l, now):
	case l.state == held:
		m.end(l)
	case l.state == lost:
		err := causes(ErrNotHeld, l.reason)
		m.end(l)
		m.exitUnlock(ctx, min(l.ttl, maxUnlock))
		return err
	default:
		m.mu.Unlock()
		return ErrNotHeld
	}
	released := l.inRedis()
	if released.state != leaving { // there was nothing to clean up, or others here read on
		m.exit()
		return nil
	}
	m.unlocking.add(m, released, now)
	m.keeper.awaited(released)
	if ctx.Done() != nil {
		stop := context.AfterFunc(ctx, func() {
			m.mu.Lock()
			defer m.exit()
			released.confirmed(ContextError(ctx, errGoesOn))
		})
		defer stop()
	}
	drained := m.drained
	m.exit()
	if drained {
		go m.drain() // it ends with the client's time-outs, which are no bound for this call
	}
	released.cleaned.Wait()
	return released.cleanErr
}

// exitUnlock is exit, for one who may have to send what nobody else does, and waits for
// no answer but that: no longer than ctx lasts, or the given time.
func (m *Manager) exitUnlock(ctx context.Context, longest time.Duration) {
	drained := m.drained
	m.exit()
	if drained {
		within, cancel := context.WithTimeout(ctx, longest)
		defer cancel()
		joins(within, m.drain)
	}
}

// maxUnlock is how long Unlock waits for Redis to confirm, where the TTL is longer.
const maxUnlock = 10 * time.Second

// maxTry is how long TryLock waits for Redis's answer, where the TTL is longer.
const maxTry = 5 * time.Second

// unlocking are the locks for whose release somebody waits in Unlock, and those for
// which somebody waits in TryLock. One timer watches over all of them. Guarded by the
// manager's mutex.
type unlocking struct {
	locks list
	timer *time.Timer
	at    time.Time // when the timer runs; zero: it does not
}

// answerBy returns until when Unlock or TryLock waits.
func (l *Lock) answerBy() time.Time { return l.manager.opened.Add(l.deadline) }

// add has Unlock wait until confirmed is called, which is to be a TTL from now
// at the latest.
func (u *unlocking) add(m *Manager, l *Lock, now time.Time) {
	l.unlocking, l.deadline = true, m.since(now)+min(l.ttl, maxUnlock)
	l.cleaned.Add(1)
	u.locks.push(l)
	u.setTimer(m, l.answerBy(), now)
}

// try has TryLock wait for a TTL at most: what is granted later is of no use.
func (u *unlocking) try(m *Manager, l *Lock, now time.Time) {
	l.deadline = m.since(now) + min(l.ttl, maxTry)
	u.locks.push(l)
	u.setTimer(m, l.answerBy(), now)
}

// setTimer has the timer run at the given time, or sooner. It is hardly ever
// set: all is answered long before it runs, and it is left to run.
func (u *unlocking) setTimer(m *Manager, at, now time.Time) {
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
func (m *Manager) unlockOverdue() {
	m.mu.Lock()
	defer m.exit()
	u := &m.unlocking
	u.at = time.Time{}
	now := time.Now()
	var next *Lock
	for l := u.locks.first; l != nil; {
		following := l.next
		if !now.Before(l.answerBy()) && l.unlocking {
			l.confirmed(causes(
				fmt.Errorf("%w within %v, the manager goes on until the lease ends", errNoAnswer, min(l.ttl, maxUnlock)),
				context.DeadlineExceeded,
			))
		} else if !now.Before(l.answerBy()) {
			m.abandon(l, m.noAnswer(l))
		} else if next == nil || l.answerBy().Before(next.answerBy()) {
			next = l
		}
		l = following
	}
	if next != nil {
		u.setTimer(m, next.answerBy(), now)
	}
}

// noAnswerWithin says how long Redis was waited for.
func noAnswerWithin(d time.Duration) error {
	return causes(fmt.Errorf("%w within %v", errNoAnswer, d), context.DeadlineExceeded)
}

// noAnswer is why TryLock fails that was not answered in time, or was refused for as
// long as that.
func (m *Manager) noAnswer(l *Lock) error {
	within := min(l.ttl, maxTry)
	reasons := []error{noAnswerWithin(within)}
	if code, _ := protocol.Answered(l.extras().failure); code != "" {
		reasons = []error{fmt.Errorf("not served within %v", within)}
	}
	reasons = m.keeper.tooLate(l, reasons)
	if l.extras().failure != nil {
		reasons = append(reasons, l.extras().failure)
	}
	if protocol.Classify(l.extras().failure) == protocol.Replica {
		reasons = append(reasons, errReplica)
	}
	return causes(reasons...)
}

// orFar adds to why a lock came too late that it has to, where the way is longer than
// the TTL.
func (m *Manager) orFar(l *Lock, reasons []error) []error {
	way := m.shardOf(l.line.slot).Way().Estimate()
	if way < l.ttl {
		return reasons
	}
	return append(reasons, fmt.Errorf("a round trip to Redis takes %v, and the TTL is %v", way.Round(time.Millisecond), l.ttl))
}

// confirmed lets Unlock return, once.
func (l *Lock) confirmed(err error) {
	if !l.unlocking {
		return
	}
	u := &l.manager.unlocking
	l.unlocking, l.cleanErr = false, err
	u.locks.remove(l)
	if c := l.manager.crowd(); c != nil {
		c.released = append(c.released, l)
	} else {
		l.cleaned.Done()
	}
	u.tidy(l.manager)
}

// tidy stops the timer of a manager that is closed.
func (u *unlocking) tidy(m *Manager) {
	if m.closed && u.locks.length == 0 && u.timer != nil {
		u.timer.Stop()
		u.at = time.Time{}
	}
}
