package queue

import (
	"time"

	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/polling"
)

// With WithPolling no waiter joins the queue in Redis. All stay unsent in their line, and a recheck is an attempt by
// the first of them. Releases are the ordinary ones, so they serve the waiters of managers that do queue.
//
// Invariant: a line with waiters has an attempt in flight, or recheckAt set. Keyspace events only make the attempt earlier.

// resubscribeDelay is how long a polling manager waits before it subscribes to keyspace events again after a failure.
const resubscribeDelay = time.Minute

// pollNow sends the first waiter's attempt without waiting for the timer.
func (be *Backend) pollNow(ln *line) {
	if ln.acquiring > 0 {
		ln.recheckAgain = true
		return
	}
	if ln.waitState != nil && ln.Length > 0 {
		ln.waitState.recheckAt = time.Time{}
	}
	be.sendUnsent(ln, time.Now())
}

// PollNow implements lock.Poller.
func (t *ticket) PollNow() { t.backend().pollNow(t.line) }

// poll sends the first waiter's attempt, if it is due.
func (be *Backend) poll(ln *line, now time.Time) {
	if w := ln.waitState; w != nil {
		if !w.recheckAt.IsZero() {
			return
		}
		notified := ln.watched && ln.slot.ready && ln.slot.subscribedOn.events.On
		if pause := w.turns.Pause(be.opts.Poll, notified, now); pause > 0 {
			be.pollIn(ln, pause, now)
			return
		}
	}
	ln.claiming = ln.seemsFree(now)
	be.acquire(be.guard.nextToPoll(ln), acquireNoWait)
}

func (be *Backend) pollIn(ln *line, wait time.Duration, now time.Time) {
	ln.ensureWait().recheckAt = now.Add(wait)
	be.setTimer(ln, now)
}

// onPollResult records who holds a line's key, possibly the waiter that has just tried, and schedules the next attempt.
func (be *Backend) onPollResult(ln *line, holder string, remaining time.Duration, now time.Time) {
	if (ln.Length == 0 && ln.waitState == nil) || be.Closed() {
		return
	}
	w := ln.ensureWait()
	w.turns.RecordHolder(holder, !ownvalue.IsOurs(holder) && be.chosenValues.Find(ln.Key, holder) == nil, now)
	if ln.Length == 0 {
		return
	}
	ln.MarkTaken(now)
	for t := ln.first(); t != nil && (t == ln.first() || !w.queued); t = t.next() {
		t.ReportQueued(now)
	}
	w.queued = true
	be.pollIn(ln, polling.Next(be.opts.Poll, remaining), now)
	if be.subscribes(now) {
		be.listen(ln.slot)
		if !ln.watched {
			be.watch(ln)
		}
	}
}
