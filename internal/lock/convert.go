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
	if err := l.convert(ctx, reader); err != nil {
		return l.table.NewError(CallDowngrade, l.Name(), err)
	}
	return nil
}

// TryUpgrade turns a read lock into a write lock. If there are other readers, it fails with ErrNotAcquired and the lock
// remains a read lock.
func (l *Lock) TryUpgrade(ctx context.Context) error {
	if err := l.convert(ctx, nil); err != nil {
		return l.table.NewError(CallTryUpgrade, l.Name(), err)
	}
	return nil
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
	for lease := l.InRedis(); lease.IsConverting() && !isAnswerWanted(lease.conversion().answer); { // its caller gave up waiting
		ended := make(chan error, 1)
		lease.conversion().next = append(lease.conversion().next, ended)
		table.Mu.UnlockAndRun()
		if err := l.awaitAnswerUntil(ctx, ended, limit); err != nil {
			return err
		}
		table.Mu.Lock()
	}
	l.LoseIfExpired(time.Now())
	l.LeaveLocalHandover()
	_, able := table.backend.(Changer)
	switch from := l.Share(); {
	case l.state != Held, l.callerUnlocked:
		err = l.notHeld()
	case table.Closed():
		err = errs.ErrClosed
	case !able || l.multiKey != nil || l.HasChosenValue() || l.InRedis().Options.MinHold > 0 || from != nil && from.Mode != mode.Shared:
		err = errs.Invalid("only a read or write lock on one key can change its mode, and not with WithValue or WithMinHold, or in a quorum")
	case to != nil && table.Opts.Poll > 0:
		err = table.backend.Validate(l.TTL, &LockOptions{Share: to})
	case to == nil && table.Opts.Replicas > 0:
		err = errs.Invalid("WithReplicas: no replica would have confirmed that the lock is a writer's")
	case to == nil && table.Opts.Guard > 0:
		err = errs.Invalid("WithRestartGuard: the writer could work beside a reader that Redis has forgotten")
	case l.InRedis().IsConverting():
		err = errs.Invalid("another call is changing the lock's mode")
	case from == to:
		table.Mu.UnlockAndRun()
		return nil
	case l.hasOtherLocks() && l.Group.hasHost():
		err = errs.Invalid("the lock has been re-entered: see WithReentry")
	case l.hasOtherLocks():
		err = errs.ErrNotAcquired // other members of the group still read
	}
	if err != nil {
		table.Mu.UnlockAndRun()
		return err
	}
	c := l.InRedis().beginConversion(to, secret)
	table.Mu.UnlockAndRun()
	return l.awaitAnswerUntil(ctx, c.answer, limit)
}

// beginConversion requests another mode from the backend, which must be a Changer.
func (l *Lease) beginConversion(to *mode.Sharing, secret ownvalue.Secret) *Conversion {
	c := &Conversion{Lease: l, To: to, Value: secret.Value(l.table.ID, l.Seq), answer: make(chan error, 1)}
	if l.renews && l.renewal != nil && !l.renewal.capped {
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
	if c.Renews > 0 && remaining > 0 && l.state == Held && l.renewal != nil {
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
		if l.state == Lost {
			err = l.notHeld()
		}
	case errors.Is(err, errs.ErrTakenAway):
		if l.state == Held {
			l.Lose(errs.ErrTakenAway)
		}
		err = errs.Causes(errs.ErrNotHeld, errs.ErrLost, errs.ErrTakenAway)
	}
	if delivered := deliver(c.answer, err); err == nil && !delivered && c.To == nil && l.state == Held && !table.Closed() {
		if secret, err := ownvalue.Draw(context.Background()); err == nil {
			deliver(l.beginConversion(from, secret).answer, nil) // the caller gave up, so restore its old mode
		}
	}
	for _, next := range c.next {
		deliver(next, nil)
	}
}
