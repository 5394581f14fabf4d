package lock

import (
	"context"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/errs"
)

// When Redis says that a key is gone, its lease stays Held while the cause is looked up, because a holder is told only
// once (G19).
//
// Invariant: meanwhile the lease is not re-entered, extended, converted, unlocked or detached, nor said to be held by Err.
// Those calls wait for the loss, and report it.

// MarkKeyGone records that Redis no longer has the lease. The caller must call LoseIfKeyGone soon afterwards.
func (l *Lease) MarkKeyGone() {
	l.ensureExtras().keyGone = true
	l.table.keysGone++
	l.ForbidReuse() // the key must neither be passed on in memory nor linger (G20)
}

// isKeyGone reports whether MarkKeyGone was called for the lease, or for that of its group or of one of its parts.
func (l *Lease) isKeyGone() bool {
	if l.role == roleMultiKey {
		return l.caller.isPartGone()
	}
	x := l.InRedis().extra
	return x != nil && x.keyGone
}

// isPartGone is isKeyGone for a multi-key lock. Err may be called once per key, so the parts are scanned only after a mark.
func (l *Lock) isPartGone() bool {
	mk := l.multiKey
	if mk.keysGone != l.table.keysGone && slices.ContainsFunc(mk.locks, (*Lock).isKeyGone) {
		return true
	}
	mk.keysGone = l.table.keysGone
	return false
}

// LoseIfKeyGone moves a held lease to Lost if its key is gone, without waiting any longer for the cause.
func (l *Lease) LoseIfKeyGone() {
	if l.role == roleMultiKey {
		for _, p := range l.caller.multiKey.locks {
			p.LoseIfKeyGone()
		}
	} else if l.state == Held && l.isKeyGone() {
		l.Lose(errs.ErrTakenAway)
	}
}

// awaitKnownLoss waits until a held lock is lost, if its key is gone. It does without the cause grace after ctx has
// ended. It releases the mutex while it waits.
func (l *Lock) awaitKnownLoss(ctx context.Context, grace time.Duration) {
	if !l.isHeldByCaller() || !l.isKeyGone() {
		return
	}
	l.table.Mu.UnlockAndRun()
	stop := l.table.startReleaseTimeout(ctx, grace, func(error) { l.LoseIfKeyGone() })
	<-l.Done()
	stop()
	l.table.Mu.Lock()
}
