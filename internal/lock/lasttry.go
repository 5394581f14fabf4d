package lock

import (
	"context"
	"time"
)

// A Poller is a Driver whose waiters may have to poll.
type Poller interface {
	// PollNow lets the first waiter of the lease's line try without waiting for its interval.
	PollNow()
}

// lastTryLead is how long before the end of a wait the last try is made, unless that is more than a quarter of the wait.
const lastTryLead = 250 * time.Millisecond

// lastTryAt returns when a waiter of a polling manager tries once more before it gives up, because the key may have
// been free since its last try. It returns the zero time if there is no need. The caller does not hold the mutex.
func (l *Lock) lastTryAt(ctx context.Context) time.Time {
	if l.table.Opts.Poll == 0 || l.Try {
		return time.Time{}
	}
	end, limited := ctx.Deadline()
	if at := l.Began.Add(l.Options.Wait); l.Options.Wait > 0 && (!limited || at.Before(end)) {
		end, limited = at, true
	}
	lead := min(time.Until(end)/4, lastTryLead)
	if !limited || l.table.Opts.Poll < lead/2 { // a regular try comes later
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
