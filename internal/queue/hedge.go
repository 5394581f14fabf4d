package queue

import (
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// A connection may go silent without being closed, and the client's timeouts are longer than callers want to wait. So a
// request that is not answered in time is hedged: sent again over another connection. The first reply counts, and the
// original may still be executed at any later time.
//
// Invariant: whatever a late request does in Redis belongs to its lock, if that is still waiting or held, and is undone
// otherwise.

// Hedge resends the requests of a stalled batch that somebody waits for. It returns the time at which there may be
// more to do, or zero.
func (snd sender) Hedge(b *pipeline.Batch[*op], now time.Time) (next time.Time) {
	for _, o := range b.Requests {
		if o.acquires() && b.WasWritten() {
			snd.backend.recordWritten(o.ticket, true)
		}
	}
	snd.backend.sentinel.Ping()
	return snd.HedgeBatch(b, now, func(o *op) int { return snd.maxCopies(o, now) }, snd.backend.submitCopy)
}

// maxCopies returns how many copies of a stalled request may be in flight, and gives up a request that no caller waits
// for. An acquire or a release is copied only if its owner value is unique to the lock, because a late copy would take
// or release the key of the next lock that uses the value.
func (s *shard) maxCopies(o *op, now time.Time) int {
	t := o.ticket
	switch {
	case o.acquires() && t.State() != lock.Waiting && !t.HasChosenValue(), o.kind == opProbe, o.kind == opCheck:
		s.giveUp(o, now)
		return 0
	case o.extends() && t.State() == lock.Held && o.extension.IsWanted():
	case o.acquires() && t.State() == lock.Waiting:
	case o.kind == opRelease && (t.IsUnlockWaiting() || t.MayBeInRedis(o.Since, now)):
	default:
		return 0
	}
	switch {
	case t.HasChosenValue() && !o.extends():
		return 1
	case o.kind == opRelease && !t.IsUnlockWaiting():
		return server.ImmediateCopies // few copies, as thousands of callers may have given up
	}
	return server.MaxCopies
}

// submitCopy submits one more copy of a request.
func (be *Backend) submitCopy(o *op) {
	if !o.extends() {
		o.markRepeated()
	}
	x := &op{
		kind: o.kind, ticket: o.ticket, extension: o.extension,
		acquire: o.acquire, release: o.release, repeated: o.repeated, Attempt: o.Copy(),
	}
	if o.acquires() {
		x.kind = opAcquire
	}
	x.fallBack(sentAgain)
	be.submit(x)
}

// giveUp treats a request as unanswered when no caller waits for it but other work does. An acquire whose caller has
// left holds up the release of its lock and the next acquire of its line. acquireAnsweredLate handles any effect that the
// request still has.
func (s *shard) giveUp(o *op, now time.Time) {
	if o.Hedge == nil {
		o.Hedge = &server.Hedge{Copies: 1}
	} else if o.Hedge.Answered {
		return
	}
	o.Hedge.Answered = true
	if o.acquires() {
		o.ticket.status.MayHaveSet() // only the sending goroutine may read the request's commands
	}
	o.markRepeated()
	o.Failure = protocol.Unanswered
	o.kind.complete(s.backend, o, s, errs.ErrNoAnswer, now)
}

// isDecisive reports whether a reply decides a hedged acquire or release: it is the first answer, or the last failure.
func (be *Backend) isDecisive(o *op, err error) bool {
	late, settled := o.Hedge.Answered, o.Failure.Settled()
	if !late && !settled && (o.Failure.Refused() || o.Hedge.Copies > 1) && o.Hedge.ClaimRetry() {
		return true
	}
	counts := o.Hedge.RecordOutcome(!settled)
	switch {
	case late && o.kind == opRelease:
		be.releaseAnsweredLate(o, err)
	case late:
		be.acquireAnsweredLate(o, err)
	case counts && (!settled || o.kind == opRelease):
		o.Hedge = nil // a retry starts without copies
	}
	return counts
}

// releaseAnsweredLate handles the reply to a release that was already answered over another connection. This copy may
// be the one that took effect, and may report a grant. The other copy then found that the lock no longer had the key.
func (be *Backend) releaseAnsweredLate(o *op, err error) {
	if err != nil || o.release == releaseFree {
		return
	}
	if r, err := protocol.DecodeRelease(o.Cmd.Val()); err == nil && r.HandedOver {
		be.onGrant(grantIn(r, o.ticket.Key), source{by: byLateRelease}, time.Now())
	}
}

// acquireAnsweredLate handles the reply to an acquire that was already answered over another connection. This copy may
// have had further effects, which belong to the lock, or are undone if the lock is gone by now.
func (be *Backend) acquireAnsweredLate(o *op, err error) {
	t := o.ticket
	if !t.written {
		return
	}
	r := protocol.AcquireReply{Held: o.Cmd.Err() == nil}
	if o.kind == opAcquire && err == nil {
		r, err = o.acquireReply()
	} else if err == nil {
		r.Token, r.Absent = o.token()
	}
	if err != nil && !r.Held && (!o.Failure.MayHaveRun() || o.Hedge.Copies > 0 || be.IsCloseDone()) {
		return // the copy had no effect, or another copy will show it; nothing is sent after Close
	}
	be.onGrantToOtherWaiter(t.Key, r)
	if err == nil && !r.Held && !o.joins() || be.undoFormerValue(t, o.sentAs) || r.Held && r.Absent && be.undoRegrant(t, r.Token) {
		return
	}
	switch t.State() {
	case lock.Leaving:
		t.status.LateReplyAfterLeaving()
	case lock.Gone, lock.Lost:
		be.undoLate(t)
	case lock.Waiting:
		t.status.LateReply(o.joins())
		if r.Held || t.score != 0 && r.Score > t.score { // the copy took the key, or a later place than the ticket's
			be.confirm(t)
		}
	default:
		t.status.LateReply(o.joins()) // the release must also remove the ticket from the queue
	}
}
