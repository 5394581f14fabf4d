package notify

import (
	"cmp"
	"context"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// Invariant: a holder whose notice may have been missed asks Redis whether it still has its key once a subscription is
// confirmed, and asks again until it has an answer.

// checks has the checks that are still to be made. It is guarded by the manager's mutex.
type checks struct {
	opened time.Time // when a subscription was last confirmed
	due    map[*lock.Lease]bool
	timer  *time.Timer   // runs checkDue; it is set while due is not empty
	pause  time.Duration // before the last checks; it grows until Redis answers one
}

// catchUpAll asks Redis for the news that may have been missed while nobody listened.
func (w *Notifier) catchUpAll() {
	w.checks.opened, w.checks.pause = time.Now(), 0
	w.watchSoon()
	for t := range w.AllHeld {
		w.catchUp(t)
	}
}

func (w *Notifier) catchUp(t *lock.Lease) {
	w.check(t)
	if w.IsWatched(t.Key) {
		w.AskWhoWaits(t)
	}
}

// mayHaveMissed reports whether a lease that was just reported may have begun, and been broken, before the last
// subscription was confirmed. If the lock was still waiting here then, it was not checked.
func (w *Notifier) mayHaveMissed(t *lock.Lease) bool {
	return t.Began.Before(w.checks.opened) && t.ValidUntil.Add(-t.TTL).Before(w.checks.opened)
}

// CheckLater checks a lock after a pause, if it is still held then.
func (w *Notifier) CheckLater(t *lock.Lease) {
	c := &w.checks
	if w.Closed() {
		return
	}
	if c.due == nil {
		c.due = make(map[*lock.Lease]bool)
		c.timer = w.Mu.After(pipeline.NextPause(c.pause), w.checkDue)
	}
	c.due[t] = true
}

func (w *Notifier) checkDue() {
	c := &w.checks
	due := c.due
	c.due = nil
	sent := false
	for t := range due {
		if t.State() == lock.Held {
			sent = true
			w.catchUp(t)
		}
	}
	if sent {
		c.pause = pipeline.NextPause(c.pause)
	}
}

// check finds out whether a held lock still has its key.
func (w *Notifier) check(t *lock.Lease) { w.Check(t, nil) }

// Check is check for a call that waits for the outcome, unless waiter is nil.
func (w *Notifier) Check(t *lock.Lease, waiter *CheckWaiter) {
	sent, value, member := time.Now(), t.Value, sharerMember(t)
	runners := w.Inspector.Runners()
	majority := len(runners)/2 + 1
	answers, present, missing, mayPass, loss := 0, 0, 0, false, any(nil)
	for _, r := range runners {
		e := inspect.Script("check.lua", []any{t.Key, protocol.KeysOf(t.Key).Sharers, protocol.BrokenOf(t.Key)}, value, member)
		if waiter != nil {
			e.Ctx = waiter.Ctx
		}
		e.Done = func(reply any, err error) {
			answers++
			defer func() { waiter.hear(err, present == majority || t.State() != lock.Held, answers == len(runners)) }()
			text, _ := reply.(string)
			switch b, isRecord := protocol.DecodeNotice(text).(protocol.Broken); {
			case isRecord && b.Value == t.Value && !t.HasChosenValue() && t.State() == lock.Held:
				w.wasBroken(b) // as after its notice, which counts from any one node
				return
			case present == majority || missing == majority || t.State() != lock.Held:
				return
			case err != nil:
				mayPass = mayPass || !protocol.Classify(err).Settled()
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
				w.checks.pause = 0
			case missing < majority:
				if answers == len(runners) && mayPass {
					w.CheckLater(t)
				}
			case t.Value != value || t.IsVoid(sent): // the answer is about the value before or after a change of mode
				w.CheckLater(t)
			case !broken || b.Value != protocol.NameOf(value):
				t.Lose(errs.ErrTakenAway)
			default:
				t.Lose(causeOf(b))
			}
		}
		r.Send(e)
	}
}

// A CheckWaiter is a call that cannot go on until a held lock is checked.
type CheckWaiter struct {
	Ctx  context.Context
	Done func(err error) // is called once, with the mutex held; err says why the outcome is unknown

	failure error
	told    bool
}

// hear takes in the answer of one server.
func (c *CheckWaiter) hear(err error, decided, last bool) {
	if c == nil || c.told {
		return
	}
	if c.failure = cmp.Or(c.failure, err); decided {
		c.failure = nil
	}
	if c.told = decided || last; c.told {
		c.Done(c.failure)
	}
}
