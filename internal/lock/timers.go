package lock

import (
	"container/heap"
	"math"
	"time"

	"github.com/redislock/redislock/internal/errs"
)

// This file has what the three timers of a Table call, with the mutex held.

// losses signals the losses that are due. It signals all of them in one turn, because nothing is more urgent.
func (table *Table) losses() {
	now := time.Now()
	table.holds.serve(table.since(now), math.MaxInt, func(t *Lease) {
		if at := t.lossDue(); at > t.deadline { // extended in the meantime
			table.holds.postpone(t, at)
			return
		}
		t.LoseIfExpired(now.Add(lossMargin(t.TTL)))
	})
}

// renew sends the renewals that are due or nearly due.
func (table *Table) renew() {
	if table.Closed() {
		return
	}
	now := time.Now()
	for n := 0; n < maxAtOnce && len(table.renewals.due) > 0; n++ { // the timer fires again at once for the rest
		t := table.renewals.due[0]
		if t.renewal.at-table.since(now) > t.renewal.ttl/20 {
			break
		}
		heap.Remove(&table.renewals.due, 0)
		t.LoseIfExpired(now)
		if t.state != Held {
			continue
		}
		t.Driver.Extend(0, nil)
	}
	table.renewals.setTimer(table, now)
}

// failOverdue fails the calls of Unlock and TryLock whose deadline has passed.
func (table *Table) failOverdue() {
	table.awaited.serve(table.since(time.Now()), maxAtOnce, func(t *Lease) {
		if !t.unlocking {
			t.Abandon(t.overdue())
			return
		}
		t.AnswerUnlock(unconfirmedWithin(min(t.TTL, MaxUnlock)))
	})
}

// overdue returns why a TryLock had no answer in time.
func (t *Lease) overdue() error {
	within := min(t.TTL, MaxTry)
	if t.IsReentry() { // it has waited for a longer lease
		return errs.NoAnswerWithin(within)
	}
	return t.Driver.Overdue(within)
}
