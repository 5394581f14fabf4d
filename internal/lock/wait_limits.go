package lock

import "github.com/redislock/redislock/internal/congestion"

// waitLimits say what bounds a caller's wait. They are bits, as a Lock has no room for a time.
type waitLimits uint8

const (
	hasDeadline waitLimits = 1 << iota
	waitsBriefly
)

// recordWaitLimits reads the limits from the call's context and options. The caller does not hold the mutex.
func (l *Lock) recordWaitLimits() {
	if deadline, ok := l.ctx.Deadline(); ok {
		l.limits |= hasDeadline
		if congestion.IsBrief(deadline.Sub(l.Began)) {
			l.limits |= waitsBriefly
		}
	}
	if l.Options.Wait > 0 && congestion.IsBrief(l.Options.Wait) {
		l.limits |= waitsBriefly
	}
}

// HasDeadline reports whether the context that bounds the wait has a deadline.
func (l *Lease) HasDeadline() bool { return l.caller != nil && l.caller.limits&hasDeadline != 0 }

// WaitsBriefly reports whether the caller's deadline or wait timeout is brief: see congestion.IsBrief.
func (l *Lease) WaitsBriefly() bool { return l.caller != nil && l.caller.limits&waitsBriefly != 0 }
