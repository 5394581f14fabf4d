package queue

import (
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/polling"
)

// With WithPolling no waiter joins the queue in Redis. All stay unsent in their line, and a recheck is an attempt by
// the first of them. Releases are the ordinary ones, so they serve the waiters of managers that do queue.
//
// Invariant: a line with waiters has an attempt in flight, or recheckAt set. Keyspace events only make the attempt earlier.

// resubscribeDelay is how long a polling manager waits before it subscribes to keyspace events again after a failure.
const resubscribeDelay = time.Minute

// A poller sends the attempts of a manager with WithPolling. It is guarded by the manager's mutex. Its entry points are:
//   - enter, for a new caller;
//   - pollNow, pollIfDue and pollIn, which say when a line's next attempt is sent;
//   - onResult, for the outcome of an attempt;
//   - wantsEvents and suspendEvents, for the subscription.
type poller struct {
	be            *Backend
	noEventsUntil time.Time // until when the manager does not subscribe
}

// pollState is the poller's part of a line's waitState.
type pollState struct {
	turns  polling.Turns // the key's recent holders
	queued bool          // the waiters are known to be behind a holder
}

// enter begins to acquire the key.
func (p *poller) enter(t *ticket) {
	switch ln := t.line; {
	case t.Try && ln.Length > 0:
		p.be.notifier.Refuse(t.Lease, errs.ErrNotAcquired)
	case t.Try:
		p.be.acquire(t, acquireNoWait)
	case ln.Length == 1:
		ln.markUnsent(t)
		p.pollNow(ln)
	default:
		ln.markUnsent(t)
		if ln.waitState != nil && ln.waitState.poll.queued {
			t.ReportQueued(t.Began)
		}
		p.be.sendUnsent(ln, t.Began)
	}
}

// pollNow sends the first waiter's attempt without waiting for the timer.
func (p *poller) pollNow(ln *line) {
	if ln.acquiring > 0 {
		ln.recheckAgain = true
		return
	}
	if ln.waitState != nil && ln.Length > 0 {
		ln.waitState.recheckAt = time.Time{}
	}
	p.be.sendUnsent(ln, time.Now())
}

// PollNow implements lock.Poller.
func (t *ticket) PollNow() { t.backend().poller.pollNow(t.line) }

// pollIfDue sends the first waiter's attempt, if it is due.
func (p *poller) pollIfDue(ln *line, now time.Time) {
	if w := ln.waitState; w != nil {
		if !w.recheckAt.IsZero() {
			return
		}
		notified := ln.watched && ln.slot.ready && ln.slot.subscribedOn.events.On
		if pause := w.poll.turns.Pause(p.be.opts.Poll, notified, now); pause > 0 {
			p.pollIn(ln, pause, now)
			return
		}
	}
	ln.claiming = ln.seemsFree(now)
	p.be.acquire(p.be.guard.nextToPoll(ln), acquireNoWait)
}

func (p *poller) pollIn(ln *line, wait time.Duration, now time.Time) {
	ln.ensureWait().recheckAt = now.Add(wait)
	p.be.setTimer(ln, now)
}

// onResult records who holds a line's key, possibly the waiter that has just tried, and schedules the next attempt.
func (p *poller) onResult(ln *line, holder string, remaining time.Duration, now time.Time) {
	if (ln.Length == 0 && ln.waitState == nil) || p.be.Closed() {
		return
	}
	w := ln.ensureWait()
	w.poll.turns.RecordHolder(holder, !ownvalue.IsOurs(holder) && p.be.chosenValues.Find(ln.Key, holder) == nil, now)
	if ln.Length == 0 {
		return
	}
	ln.MarkTaken(now)
	for t := ln.first(); t != nil && (t == ln.first() || !w.poll.queued); t = t.next() {
		t.ReportQueued(now)
	}
	w.poll.queued = true
	p.pollIn(ln, polling.Next(p.be.opts.Poll, remaining), now)
	if p.wantsEvents(now) {
		p.be.listen(ln.slot)
		if !ln.watched {
			p.be.watch(ln)
		}
	}
}

// wantsEvents reports whether waiters should have a subscription at present. They need one only for keyspace events.
func (p *poller) wantsEvents(now time.Time) bool {
	return p.be.opts.Keyspace != lock.KeyspaceOff && now.After(p.noEventsUntil)
}

// suspendEvents leaves the channels of a subscription that has failed, and stops the manager from subscribing for resubscribeDelay.
func (p *poller) suspendEvents(e *events) {
	p.noEventsUntil = time.Now().Add(resubscribeDelay)
	for _, sl := range e.slots {
		p.be.unlisten(sl)
	}
}
