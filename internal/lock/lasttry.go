package lock

import (
	"context"
	"time"
)

// A Poller is a Driver whose waiters may have to poll.
type Poller interface {
	// PollNow makes the first waiter of the lease's line try immediately, without waiting for the polling interval.
	PollNow()
}

// lastTryMargin is how long before its deadline a polling waiter tries one last time, capped at a quarter of the wait.
const lastTryMargin = 250 * time.Millisecond

// lastTryAt returns when a polling waiter makes a last try before it gives up, in case the key has become free since
// its previous try. It returns the zero time if no last try is needed. The caller does not hold the mutex.
func (l *Lock) lastTryAt(ctx context.Context) time.Time {
	if l.table.Opts.Poll == 0 || l.Try {
		return time.Time{}
	}
	end, limited := ctx.Deadline()
	if at := l.Began.Add(l.Options.Wait); l.Options.Wait > 0 && (!limited || at.Before(end)) {
		end, limited = at, true
	}
	lead := min(time.Until(end)/4, lastTryMargin)
	if !limited || l.table.Opts.Poll < lead/2 { // a regular poll will happen even closer to the end
		return time.Time{}
	}
	return end.Add(-lead)
}

// pollAt schedules a try for the given time, unless that is zero.
func (l *Lock) pollAt(at time.Time) {
	if at.IsZero() || l.state != Waiting {
		return
	}
	timer := l.table.Mu.After(time.Until(at), func() {
		if poller, ok := l.Driver.(Poller); ok && l.state == Waiting {
			poller.PollNow()
		}
	})
	l.atEndOfWait(func() { timer.Stop() })
}
