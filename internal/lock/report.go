package lock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/shorten"
)

// The functions in this file are called when a lock changes state. They update the statistics and tell the observers,
// if there are any. The caller holds the mutex.

func (l *Lock) reportWaiting() {
	table := l.table
	l.counters.Waiting++
	if !l.Try {
		table.notifier.Waits(&l.Lease)
		if l.Line.First != &l.Lease {
			l.ReportQueued(l.Began)
		}
	}
}

// ReportQueued records that the key was found taken. It may be called more than once.
func (t *Lease) ReportQueued(now time.Time) {
	table := t.table
	table.notifier.Queued(t, now)
	if t.IsGroup() {
		for _, member := range t.Members() {
			member.ReportQueued(now)
		}
	}
	if t.IsGroup() || t.caller.queued || t.Try || t.HasEnded() {
		return
	}
	t.caller.queued = true
	t.caller.counters.Queued++
	t.caller.emit(EventQueued, now, nil)
}

// WasQueued reports whether the call has found its key taken. The caller does not hold the mutex.
func (l *Lock) WasQueued() bool {
	l.table.Mu.Lock()
	defer l.table.Mu.Unlock()
	return l.queued
}

func (l *Lock) reportHeld(now time.Time) {
	if l.InRedis().Driver.Progress().Asking { // the grant overtook the answer that the key was taken
		l.ReportQueued(now)
	}
	l.counters.Waiting--
	l.counters.Held++
	l.counters.Acquired++
	if l.queued {
		l.counters.Handovers++
	}
	l.waited = now.Sub(l.Began)
	l.counters.WaitDuration += l.waited
	l.emit(EventAcquired, now, nil)
}

// reportFailed records that the call ended without the lock. refused means that it failed before it began to wait.
func (l *Lock) reportFailed(now time.Time, refused bool) {
	if !refused {
		l.counters.Waiting--
	}
	if l.Try && errors.Is(l.reason, errs.ErrNotAcquired) {
		l.counters.Taken++
	} else {
		l.counters.Failed++
	}
	l.emit(EventFailed, now, nil)
}

func (t *Lease) reportReleased() {
	if t.IsGroup() {
		return // only its members are counted
	}
	t.caller.counters.Held--
	t.caller.counters.Released++
	t.caller.emit(EventReleased, time.Time{}, nil)
}

func (l *Lock) reportLost() {
	l.counters.Held--
	if errors.Is(l.reason, errs.ErrTakenAway) {
		l.counters.TakenAway++
	} else {
		l.counters.Expired++
	}
	if errors.Is(l.reason, errs.ErrBroken) {
		l.counters.Broken++
	}
	l.emit(EventLost, time.Time{}, nil)
}

// minStall is how late a loss must be noticed for the log to blame the process: the timer is due before the lease ends.
const minStall = 50 * time.Millisecond

// logLoss logs a loss. Where losses are rate-limited, those of one kind hide none of another, nor those of a leader.
func (t *Lease) logLoss(cause error) {
	now := time.Now()
	args := []any{"key", t.Key, "owner", ownvalue.ID(t.Value), "token", t.Token, "cause", cause, "held for", now.Sub(t.HeldSince()).Round(time.Millisecond)}
	if stall := now.Sub(t.ValidUntil); stall >= minStall {
		args = append(args, "process stalled for at least", stall.Round(time.Millisecond))
	}
	kind := fmt.Sprint(t.IsCandidate(), errors.Is(cause, errs.ErrBroken), errors.Is(cause, errs.ErrTakenAway), errors.Is(cause, errLeaseEnded))
	t.table.IncidentLater(slog.LevelWarn, kind, "lock lost", args...)
}

// ReportFoundLost records a loss that went unnoticed until the release.
func (t *Lease) ReportFoundLost() {
	if t.Group != nil && t.Group.lossTold {
		return
	}
	t.table.IncidentLater(slog.LevelWarn, "", "lock was lost before it was released", "key", t.Key, "owner", ownvalue.ID(t.Value), "token", t.Token)
	if t.IsGroup() {
		t = t.Group.last
	}
	t.caller.counters.TakenAway++
	t.caller.emit(EventLost, time.Time{}, nil)
}

// reportExtension records that an extension was answered or has failed. remaining is negative if the key has another
// holder, which is a loss.
func (t *Lease) reportExtension(remaining int64, err error, now time.Time) {
	if t.IsGroup() {
		for _, member := range t.Members() {
			if t.Group.isRenewedFor(member) {
				member.reportExtension(remaining, err, now)
			}
		}
	}
	switch {
	case t.IsGroup(), t.state != Held, err == nil && remaining < 0:
		return
	case err != nil:
		t.caller.counters.ExtensionsFailed++
	default:
		t.caller.counters.Extended++
		if t.ValidUntil.Sub(now) < t.TTL/RenewShare {
			t.caller.counters.ExtendedLate++
		}
	}
	t.caller.emit(EventExtended, now, err)
}

// emit queues an event for the observers. A zero now means the current time. failure is the error of an extension.
func (l *Lock) emit(kind EventKind, now time.Time, failure error) {
	table := l.table
	o := table.eventQueue
	if o == nil {
		return
	}
	if now.IsZero() {
		now = time.Now()
	}
	e := Event{
		Kind: kind, Key: l.Key, Class: l.counters.class, Mode: l.Mode(),
		Wait: l.waited, Queued: l.queued, TTL: l.TTL, At: now, Ctx: l.ctx,
	}
	if e.Ctx == nil {
		e.Ctx = context.Background() // the call was refused for its nil context
	}
	if l.queued && (kind == EventAcquired || kind == EventFailed) {
		e.HolderNote = l.Line.notice.noteOf(l.Began)
	}
	switch {
	case kind == EventQueued:
		e.Wait = now.Sub(l.Began)
	case kind == EventFailed:
		e.Wait, e.Err = now.Sub(l.Began), l.why()
	case kind == EventLost && l.state == Leaving: // found by the release, whose event had the hold time
		e.Err = l.table.NewError(l.verb, l.Key, errs.Causes(errs.ErrLost, errs.ErrTakenAway))
	default:
		e.Hold = now.Sub(l.Began) - l.waited
		e.Left = max(0, l.ValidUntil.Sub(now))
		if kind == EventLost {
			e.Err, e.Expired = l.why(), !errors.Is(l.reason, errs.ErrTakenAway)
		} else if failure != nil {
			e.Err = l.table.NewError(CallExtend, l.Key, failure)
		}
	}
	if !o.add(pendingEvent{e, l.Seq, l.Value}) {
		table.dropped++
	}
}

// classOf returns the class of a key (see WithClass), or "" if the call was refused for its arguments.
func (o *Options) classOf(key string, refused error) string {
	if o.Class == nil || refused != nil {
		return ""
	}
	return shorten.Text(o.Class(key))
}
