package notify

import (
	"cmp"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// Invariant: once a subscription is confirmed, a holder that may have missed a notice asks Redis whether it still has its
// key, and retries until it has an answer. It does so too whenever the last subscription, or an attempt at one, fails.

// checks holds the scheduled checks of whether held locks still have their keys. It is guarded by the manager's mutex.
type checks struct {
	subscribedAt time.Time // when a subscription was last confirmed
	due          map[*lock.Lease]bool
	timer        *time.Timer   // runs runDueChecks; set while due is not empty
	pause        time.Duration // the backoff before the last checks; it grows until Redis answers
}

// recheckAll checks all held locks in Redis, because notices may have been missed while there was no subscription.
func (nt *Notifier) recheckAll() {
	nt.checks.subscribedAt, nt.checks.pause = time.Now(), 0
	nt.scheduleWatch()
	for l := range nt.AllHeld {
		nt.recheck(l)
	}
}

// checkIfDeaf checks all held locks soon, unless some subscription delivers notices.
func (nt *Notifier) checkIfDeaf() {
	if !slices.ContainsFunc(nt.notices.listeners, func(lis *listener) bool { return lis.ready }) {
		for l := range nt.AllHeld {
			nt.CheckLater(l)
		}
	}
}

func (nt *Notifier) recheck(l *lock.Lease) {
	nt.CheckOwnership(l, nil)
	if nt.IsWatched(l.Key) {
		nt.QueryWaiters(l)
	}
}

// mayHaveMissedBreak reports whether a newly held lease may have been granted and broken before the last subscription was
// confirmed. recheckAll has skipped such a lease if it was still waiting locally.
func (nt *Notifier) mayHaveMissedBreak(l *lock.Lease) bool {
	return l.Began.Before(nt.checks.subscribedAt) && l.ValidUntil.Add(-l.TTL).Before(nt.checks.subscribedAt)
}

// CheckLater checks a lock after a pause, if it is still held then.
func (nt *Notifier) CheckLater(l *lock.Lease) {
	c := &nt.checks
	if nt.Closed() {
		return
	}
	if c.due == nil {
		c.due = make(map[*lock.Lease]bool)
		c.timer = nt.Mu.After(pipeline.NextPause(c.pause), nt.runDueChecks)
	}
	c.due[l] = true
}

func (nt *Notifier) runDueChecks() {
	c := &nt.checks
	due := c.due
	c.due = nil
	sent := false
	for l := range due {
		if l.State() == lock.Held {
			sent = true
			nt.recheck(l)
		}
	}
	if sent {
		c.pause = pipeline.NextPause(c.pause)
	}
}

// CheckOwnership finds out whether a held lock still has its key, and reports the outcome to waiter, if that is not nil.
func (nt *Notifier) CheckOwnership(l *lock.Lease, waiter *CheckWaiter) {
	sent, value, member := time.Now(), l.Value, sharerMember(l)
	majority := len(nt.senders)/2 + 1
	answers, present, missing, retryable, loss := 0, 0, 0, false, any(nil)
	for _, sender := range nt.senders {
		c := calls.Script("check.lua", []any{l.Key, protocol.KeysOf(l.Key).Sharers, protocol.BrokenOf(l.Key)}, value, member)
		if waiter != nil {
			c.For(calls.Caller, calls.QueryTimeout)
		}
		c.Done = func(reply any, err error) {
			answers++
			defer func() {
				waiter.recordAnswer(err, present == majority || l.State() != lock.Held, answers == len(nt.senders))
			}()
			text, _ := reply.(string)
			switch b, isRecord := protocol.DecodeNotice(text).(protocol.Broken); {
			case isRecord && b.Value == l.Value && !l.HasChosenValue() && l.State() == lock.Held:
				nt.onBroken(b) // one node's record of the break is proof enough
				return
			case present == majority || missing == majority || l.State() != lock.Held:
				return
			case err != nil:
				retryable = retryable || !protocol.Classify(err).Settled()
			case reply == int64(1):
				present++
			case isRecord:
				loss = b
				fallthrough
			default:
				missing++
			}
			switch b, broken := loss.(protocol.Broken); {
			case present == majority:
				nt.checks.pause = 0
			case missing < majority:
				if answers == len(nt.senders) && retryable {
					nt.CheckLater(l)
				}
			case l.Value != value || l.PredatesConversion(sent): // the answer is about the value before or after a change of mode
				nt.CheckLater(l)
			case !broken || b.Value != protocol.ValueAlias(value):
				l.Lose(errs.ErrTakenAway)
			default:
				l.Lose(lossCause(b))
			}
		}
		sender.Send(c)
	}
}

// A CheckWaiter is a call that waits for the outcome of CheckOwnership.
type CheckWaiter struct {
	Done func(err error) // called once, with the mutex held; err says why the outcome is unknown

	failure  error
	finished bool
}

// recordAnswer records one server's answer, and calls Done if the check is decided or this was the last answer.
func (c *CheckWaiter) recordAnswer(err error, decided, last bool) {
	if c == nil || c.finished {
		return
	}
	if c.failure = cmp.Or(c.failure, err); decided {
		c.failure = nil
	}
	if c.finished = decided || last; c.finished {
		c.Done(c.failure)
	}
}
