package notify

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/base"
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
	timer        base.Timer    // runs runDueChecks; armed while due is not empty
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
	}
	c.due[l] = true
	c.timer.Arm(pipeline.NextPause(c.pause))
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

// A CheckWaiter is a call that waits for the outcome of CheckOwnership.
type CheckWaiter struct {
	Done func(err error) // called once, with the mutex held; err says why the outcome is unknown
}

// An ownershipCheck counts the answers of the sources to one call of CheckOwnership.
type ownershipCheck struct {
	lease  *lock.Lease
	value  string // the owner value that was asked about
	sent   time.Time
	waiter *CheckWaiter // nil if there is none, or it has its outcome

	lacking  []*calls.Sender // the sources that have answered that they lack the key, in order
	confirms bool            // see confirmLoss

	answers, present, missing int
	failure                   error           // the first error among the answers
	retryable                 bool            // a source has failed that may answer another time
	record                    protocol.Broken // the last record of a break among the answers, if any
}

// CheckOwnership finds out whether a held lock still has its key, and reports the outcome to waiter, if that is not nil.
func (nt *Notifier) CheckOwnership(l *lock.Lease, waiter *CheckWaiter) {
	nt.sendCheck(&ownershipCheck{lease: l, value: l.Value, sent: time.Now(), waiter: waiter}, nt.senders)
}

// ExplainLoss is for a reply that says only that a lease no longer has its key. Redis may have run a Break and then that
// request, whose reply has overtaken the notice on another connection. The holder is told only once, so the record of
// the break is looked up first (G19). Then, or after HolderLookupTimeout, proceed is called with the mutex held. It
// must lose the lease, unless that has ended by then.
func (nt *Notifier) ExplainLoss(l *lock.Lease, proceed func()) {
	// With a chosen value, an Unlock during the lookup could release the next holder's key (G8).
	if l.State() != lock.Held || l.HasChosenValue() || nt.Closed() {
		proceed()
		return
	}
	l.MarkKeyGone()
	proceed = sync.OnceFunc(proceed)
	timeout := nt.Mu.AfterFirst(HolderLookupTimeout, proceed)
	nt.CheckOwnership(l, &CheckWaiter{Done: func(error) {
		timeout.Stop()
		proceed()
	}})
}

// confirmLoss follows a check in which a majority of a quorum has lacked the lock. One node may have lacked it and got it
// back before another, whose request was delayed, lost it. So all but the last of them are asked again: if they still lack
// the lock, they did so together with the last. Otherwise a new check follows.
func (nt *Notifier) confirmLoss(c *ownershipCheck) {
	earlier := c.lacking[:len(c.lacking)-1]
	nt.sendCheck(&ownershipCheck{
		lease: c.lease, value: c.value, sent: c.sent, confirms: true,
		answers: len(nt.senders) - len(earlier), missing: 1, retryable: true,
	}, earlier)
}

func (nt *Notifier) sendCheck(check *ownershipCheck, to []*calls.Sender) {
	l := check.lease
	for _, sender := range to {
		c := calls.Script("check.lua", []any{l.Key, protocol.KeysOf(l.Key).Sharers, protocol.BrokenOf(l.Key)}, check.value, sharerMember(l))
		if check.waiter != nil {
			c.For(calls.Caller, calls.QueryTimeout)
		}
		c.Done = func(reply any, err error) { nt.onCheckReply(check, sender, reply, err) }
		sender.Send(c)
	}
}

// onCheckReply handles one source's answer to check.lua.
func (nt *Notifier) onCheckReply(c *ownershipCheck, from *calls.Sender, reply any, err error) {
	c.answers, c.failure = c.answers+1, cmp.Or(c.failure, err)
	text, _ := reply.(string)
	record, isRecord := protocol.DecodeNotice(text).(protocol.Broken) // of the last break of the key
	switch {
	case c.lease.State() != lock.Held:
	case isRecord && isAbout(record, c.lease):
		nt.onBroken(record) // one node's record of the break is proof enough (G19)
	case max(c.present, c.missing) < nt.majority():
		if isRecord {
			c.record = record
		}
		nt.countCheck(c, from, reply, err)
	}
	if c.present == nt.majority() || c.lease.State() != lock.Held {
		c.finish(nil)
	} else if c.answers == len(nt.senders) {
		c.finish(c.failure)
	}
}

// countCheck counts an answer to an undecided check, and acts if the answers so far decide it.
func (nt *Notifier) countCheck(c *ownershipCheck, from *calls.Sender, reply any, err error) {
	switch {
	case err != nil:
		c.retryable = c.retryable || !protocol.Classify(err).Settled()
	case reply == int64(1):
		c.present++
	default:
		c.missing++
		c.lacking = append(c.lacking, from)
	}
	switch l := c.lease; {
	case c.present == nt.majority():
		nt.checks.pause = 0
	case c.missing < nt.majority():
		if c.answers == len(nt.senders) && c.retryable {
			nt.CheckLater(l)
		}
	case l.Value != c.value || l.PredatesConversion(c.sent):
		// The holder asked for another mode, Redis replaced the owner value, and the check then missed the old value.
		// The lock may well be held under the new one.
		nt.CheckLater(l)
	case c.record.Value == protocol.ValueAlias(c.value):
		l.Lose(lossCause(c.record))
	case c.missing > 1 && c.waiter == nil && !c.confirms:
		nt.confirmLoss(c)
	default:
		l.Lose(errs.ErrTakenAway)
	}
}

func (c *ownershipCheck) finish(err error) {
	if waiter := c.waiter; waiter != nil {
		c.waiter = nil
		waiter.Done(err)
	}
}
