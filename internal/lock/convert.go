package lock

import (
	"context"
	"errors"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/mode"
	"github.com/redislock/redislock/internal/ownvalue"
)

// Downgrade atomically turns a write lock into a read lock. Readers at the head of the line get the key too.
func (l *Lock) Downgrade(ctx context.Context, reader *mode.Sharing) error {
	return l.table.NewError(CallDowngrade, l.Name(), l.convert(ctx, reader))
}

// TryUpgrade turns a read lock into a write lock, unless there are other readers.
func (l *Lock) TryUpgrade(ctx context.Context) error {
	return l.table.NewError(CallTryUpgrade, l.Name(), l.convert(ctx, nil))
}

func (l *Lock) convert(ctx context.Context, to *mode.Sharing) error {
	if l.IsNone() {
		return errs.ErrNotHeld
	}
	if ctx == nil {
		return errs.Invalid("context is nil")
	}
	secret, err := ownvalue.Draw(ctx)
	if err != nil {
		return err
	}
	table, limit := l.table, time.Now().Add(extendTimeout)
	table.Mu.Lock()
	// An earlier caller has given up on a conversion that is still in flight. That must not make this call fail, so it
	// waits for the reply, and for the conversion with which End may undo an upgrade.
	for l.IsConverting() && !isAnswerWanted(l.conversion().answer) {
		ended := make(chan error, 1)
		l.conversion().next = append(l.conversion().next, ended)
		table.Mu.UnlockAndRun()
		if err := l.awaitAnswerUntil(ctx, ended, limit); err != nil {
			return err
		}
		table.Mu.Lock()
	}
	l.awaitKnownLoss(ctx, 0)
	l.LoseIfExpired(time.Now())
	l.LeaveLocalHandover()
	if err := l.checkConversion(to); err != nil || l.Share() == to {
		table.Mu.UnlockAndRun()
		return err
	}
	c := l.InRedis().beginConversion(to, secret)
	table.Mu.UnlockAndRun()
	return l.awaitAnswerUntil(ctx, c.answer, limit)
}

// checkConversion returns why the lock cannot have the given mode, or nil.
func (l *Lock) checkConversion(to *mode.Sharing) error {
	table, isUpgrade := l.table, to == nil
	switch err := l.checkHeld(); {
	case err != nil:
		return err
	case !l.isConvertible():
		return errs.Invalid("only a read or write lock on one key can change its mode, and not with WithValue or WithMinHold, or in a quorum")
	case !isUpgrade && table.Opts.Poll > 0:
		return table.backend.Validate(l.TTL, &LockOptions{Share: to}) // which refuses readers
	case isUpgrade && table.Opts.Replicas > 0:
		return errs.Invalid("WithReplicas: no replica would have confirmed that the lock is a writer's")
	case isUpgrade && table.Opts.Guard > 0:
		return errs.Invalid("WithRestartGuard: the writer could work beside a reader that Redis has forgotten")
	case l.IsConverting():
		return errs.Invalid("another call is changing the lock's mode")
	case l.Share() == to, !l.hasOtherLocks():
		return nil
	case l.Group.hasHost():
		return errs.Invalid("the lock has been re-entered: see WithReentry")
	}
	return errs.ErrNotAcquired // other members of the group still read, and Redis counts them all as one reader (G14)
}

// isConvertible reports whether the lock is of a kind that can change its mode.
func (l *Lock) isConvertible() bool {
	// A conversion replaces the owner value. The minimum hold of a re-entry is that of the lease that it shares.
	if l.HasChosenValue() || l.InRedis().Options.MinHold > 0 {
		return false
	}
	return l.changer() != nil && l.Mode() != mode.Permits
}

// changer returns the backend if it can convert, detach and resume this lock. It is nil in a quorum, and for several keys.
func (l *Lock) changer() Changer {
	if changer, ok := l.table.backend.(Changer); ok && l.multiKey == nil {
		return changer
	}
	return nil
}

// beginConversion requests another mode from the backend, which must be a Changer.
func (l *Lease) beginConversion(to *mode.Sharing, secret ownvalue.Secret) *Conversion {
	if l.IsForLeader() { // Break knows a leader by its value
		secret.Mark = ownvalue.Leads
	}
	c := &Conversion{Lease: l, To: to, Value: secret.Value(l.table.ID, l.Seq), answer: make(chan error, 1)}
	if l.wantsRenewal() {
		c.Renews = l.renewalTTL(time.Now())
	}
	l.ensureChanges().conversion = c
	l.table.backend.(Changer).Convert(c)
	return c
}

// Renewed extends the converted lease's validity, given the remaining TTL that Redis reported for a request sent at sent.
func (c *Conversion) Renewed(sent time.Time, remaining time.Duration, now time.Time) {
	l := c.Lease
	l.LoseIfExpired(now)
	renewed := c.Renews > 0 && remaining > 0
	if renewed && l.state == Held && l.renewal != nil {
		remaining = l.TrustedRemaining(remaining, sent, now)
		l.applyExtension(l, l.table.notAfter(sent.Add(remaining-l.table.Drift(remaining)), l.renewal.end))
	}
}

// Rename gives the lease its new owner value. A backend calls it if Redis has stored the new value but refused the new
// mode.
func (c *Conversion) Rename(now time.Time) {
	l := c.Lease
	l.Value = c.Value
	if l.state == Held {
		l.table.notifier.OnHeld(l, now) // a holder's record is stored under its owner value
	}
	l.copyToMembers()
}

// End records the outcome of a conversion: the new token, or an error. ErrTakenAway means that the key was lost.
func (c *Conversion) End(token int64, err error, now time.Time) {
	l, table := c.Lease, c.Lease.table
	from := l.Share()
	c.ended = now
	switch {
	case err == nil:
		l.setShare(c.To)
		if l.state == Held {
			l.Token = token
		}
		c.Rename(now)
		if l.state == Lost { // the lease ran out or was broken while the reply was on its way
			err = l.notHeld()
		}
	case errors.Is(err, errs.ErrTakenAway):
		if l.state == Held {
			l.Lose(errs.ErrTakenAway)
		}
		err = errs.Causes(errs.ErrNotHeld, errs.ErrLost, errs.ErrTakenAway)
	}
	delivered, upgraded := deliver(c.answer, err), err == nil && c.To == nil
	// The caller of TryUpgrade gave up and got an error, and then Redis made it the writer. The caller was promised that
	// it remains a reader, so the upgrade is undone.
	mustUndo := upgraded && !delivered
	if mustUndo && l.state == Held && !table.Closed() {
		if secret, err := ownvalue.Draw(context.Background()); err == nil {
			deliver(l.beginConversion(from, secret).answer, nil) // no caller waits for this conversion
		}
	}
	for _, next := range c.next {
		deliver(next, nil)
	}
}
