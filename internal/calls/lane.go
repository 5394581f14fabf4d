package calls

import (
	"cmp"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// An attempt is the request that carries a call. It is sent again after a failure, and replaced if its connection goes
// silent.
type attempt struct {
	pipeline.Entry[*attempt]
	server.Attempt
	call *Call
	lane *lane
}

// IsUrgent reports whether the attempt is sent without waiting for others to join its batch.
func (a *attempt) IsUrgent() bool { return true }

// GoesFirst reports whether the attempt passes a backlog.
func (a *attempt) GoesFirst() bool { return a.call.Waiter == Caller }

// A lane is the pipeline for some of the calls to one master. It is guarded by the manager's mutex.
type lane struct {
	server.Server[*attempt]
	sender *Sender
	key    laneKey
	usedAt time.Time
}

func (s *Sender) newLane(key laneKey) *lane {
	ln, dispatcher := &lane{sender: s, key: key}, &s.ordered
	if key.forLease {
		dispatcher = &s.leases
	}
	var node redis.UniversalClient // never a wrapper, whose methods must not run under the mutex
	if plain, _ := s.client.(*redis.Client); plain != nil || key.master != nil {
		node = cmp.Or(key.master, plain)
	}
	ln.Init(s.base, dispatcher, s.BudgetOf(key.master), policy{ln}, s.client, node)
	s.lanes[key] = ln
	return ln
}

// A policy adapts a lane to pipeline.User and server.RetryPolicy.
type policy struct{ *lane }

func (p policy) MustFollow(*attempt, []*pipeline.Batch[*attempt]) *pipeline.Batch[*attempt] {
	return nil
}

func (p policy) Submit(a *attempt)      { p.sender.submit(a) }
func (p policy) OnScriptsLost()         {}
func (p policy) IsFatal(err error) bool { return !p.sender.IsCluster() && server.IsClusterError(err) }

func (p policy) OnStall() {
	if p.SeemsGone() {
		p.sender.reloader.MarkHanging()
	}
	if p.sender.onTrouble != nil {
		p.sender.onTrouble()
	}
}

// HasMoved reports whether the client names another master for an attempt's key.
func (p policy) HasMoved(a *attempt) bool { return p.sender.laneKeyOf(a.call) != p.key }

// IsObsolete ends a call that is no longer wanted, or has waited for maxUnsent. If its key has another master by now, the
// attempt changes lanes, as the batches that hang at the former master hold up this one.
func (p policy) IsObsolete(a *attempt, now time.Time) bool {
	if c := a.call; c.Waiter == Nobody && c.Until == nil && now.Sub(c.Began) >= maxUnsent {
		c.finish(nil, server.TimeoutError(maxUnsent, c.failure))
	}
	if a.call.endIfUnwanted(now) {
		return true
	}
	moved := p.HasMoved(a) && p.Withdraw(a)
	if moved {
		p.sender.submit(a)
	}
	return moved
}

// IsRedundant keeps an attempt out of the next batch if its call has ended, or an earlier attempt may still take effect.
func (p policy) IsRedundant(a *attempt) bool {
	now := time.Now()
	if a.call.endIfUnwanted(now) {
		return true
	}
	early := now.Before(a.call.EffectiveUntil)
	if early {
		p.Postpone(a, a.call.EffectiveUntil, now)
	}
	return early
}

// Pack makes one command for each attempt, in the order of the calls, so that a query finds a note that was written
// before it. In a cluster, the client follows redirections.
func (p policy) Pack(b *pipeline.Batch[*attempt]) {
	b.FollowsRedirect = true
	slices.SortFunc(b.Requests, func(x, y *attempt) int { return cmp.Compare(x.call.number, y.call.number) })
	for _, a := range b.Requests {
		a.MarkSent(b.Began)
		a.call.sent, a.Cmd = b.Began, pipeline.NewCommand(a.call.command()...)
		b.Cmds = append(b.Cmds, a.Cmd)
	}
}

// HandleReplies ends the calls that were answered, and returns the attempts to send again.
func (p policy) HandleReplies(b *pipeline.Batch[*attempt], now time.Time) (again []*attempt, failed bool) {
	replies := p.Replies(b, p, now)
	for _, a := range b.Requests {
		c, err := a.call, a.Classify(a.Cmd.Err(), b.IsCancelled())
		p.sender.reached = p.sender.reached || a.Failure.Succeeded()
		if a != c.current { // the call is done, or the attempt was superseded
			if c.Overlap == FirstReply && a.Failure.Succeeded() {
				c.finish(a.Cmd.Val(), err)
			}
			continue
		}
		c.needsText = c.needsText || a.Failure == protocol.NoScript
		if a.Failure.Refused() || !b.WasWritten() {
			c.EffectiveUntil = time.Time{}
		}
		if !replies.RetryIfNeeded(a, err) {
			c.finish(a.Cmd.Val(), err)
		}
	}
	if replies.Failed {
		p.OnStall()
	}
	return replies.Retries, replies.Failed
}

// AttemptFailed decides whether to retry a call.
func (p policy) AttemptFailed(a *attempt, _ *pipeline.Batch[*attempt], err error, mayHaveRun bool, _ time.Time) server.RetryAction {
	c := a.call
	c.failure, c.uncertain = err, c.uncertain || mayHaveRun
	if a.Failure.Refused() { // a node that has left the cluster refuses, and names no other
		p.OnStall()
	}
	if !c.mayRetry() {
		return server.GiveUp
	}
	return server.Resend
}

// Hedge replaces the attempts of a stalled batch once its connection is found silent, or their keys have another master.
// Until then it sends scouts.
func (p policy) Hedge(b *pipeline.Batch[*attempt], now time.Time) (next time.Time) {
	waiting := false
	for _, a := range b.Requests {
		c := a.call
		c.stalled = true
		switch {
		case a != c.current || c.endIfUnwanted(now):
		case c.Overlap != NoOverlap && (p.IsSilent(b) || p.HasMoved(a)):
			c.supersede()
		default:
			waiting = true
		}
	}
	if !waiting {
		return time.Time{}
	}
	p.OnStall()
	return p.Scout(b, now)
}

// supersede starts another attempt of a call whose current one has stalled.
func (c *Call) supersede() {
	stalled := c.current
	c.stalled, c.uncertain, c.current = true, true, &attempt{call: c, Attempt: stalled.Copy()}
	c.current.Attempts++
	if c.Waiter == Nobody && c.current.Attempts >= server.MaxAttempts {
		c.finish(nil, errs.ErrNoAnswer)
		return
	}
	c.sender.submit(c.current)
}

// supersedeAfter implements Call.Patience for the current attempt.
func (c *Call) supersedeAfter(patience time.Duration) {
	a := c.current
	c.timer = c.sender.base.Mu.After(patience, func() {
		if a != c.current || a.Sent.IsZero() || c.sender.isClosed() {
			return
		}
		a.lane.Withdraw(a)
		c.supersede()
		if 2*patience < pipeline.FirstStallAfter {
			c.supersedeAfter(2 * patience)
		}
	})
}
