package redlock

import (
	"errors"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/quorum"
	"github.com/redislock/redislock/internal/server"
)

// This file removes a lock from the nodes, and counts their answers.

// releaseAll releases the lock on every node that may have it, including those that have not answered.
func (be *Backend) releaseAll(cand *candidate) {
	for i := range cand.ballot.nodes {
		be.withdraw(cand, i)
		st := &cand.ballot.nodes[i]
		st.needsRelease, st.release = true, releasePending
		be.sendNext(cand, i)
	}
}

// cleanUp releases a lock that has ended on all nodes, and cancels its undecided vote.
func (be *Backend) cleanUp(cand *candidate) {
	b := cand.ballot
	if b == nil {
		be.forget(cand)
		return
	}
	if v := b.vote; v != nil {
		v.decide()
		v.timer.Stop()
	}
	be.releaseAll(cand)
	be.countReleases(cand)
}

// followUp schedules undoVote for a vote whose connection has failed, and that may still arrive. A chosen value may be
// another lock's by then, and is left to expire.
func (be *Backend) followUp(o *op) {
	if !o.candidate.HasChosenValue() {
		server.FollowUp(&be.Base, o.candidate.TTL, func() { be.undoVote(o) })
	}
}

// undoVote releases what a late vote may have done on its node, unless the lock still has use for the vote's owner value.
func (be *Backend) undoVote(o *op) {
	if cand := o.candidate; o.kind == opVote && (cand.State() == lock.Gone || o.value != cand.valueArg) {
		be.submit(&op{kind: opFollowUp, candidate: cand, node: o.node, value: o.value})
	}
}

// onReleaseReply handles the answer of retract.lua.
func (be *Backend) onReleaseReply(o *op, err error) {
	cand, st := o.candidate, &o.candidate.ballot.nodes[o.node]
	var r protocol.ReleaseReply
	if err == nil {
		r, err = protocol.DecodeRelease(o.Cmd.Val())
	}
	switch {
	case err != nil:
		st.release, st.releaseErr = releaseFailed, err
		if (be.ClientErr == nil || cand.Token != 0) && !be.Servers[o.node].health.logged {
			be.Warn("release failed on a node: its key stays until the lease expires",
				"key", cand.Key, "owner", ownvalue.ID(cand.Value), "node", o.node+1, "error", err)
		}
	case r.Released || o.Uncertain: // an attempt whose reply was lost may have released the key
		st.release = releaseDone
	default:
		st.release = valueMissing
	}
	st.mayHold, st.needsRelease = false, false
	if o.value == cand.valueArg && (err != nil || o.Uncertain) {
		st.lateReleaseUntil = time.Now().Add(server.MaxDeliveryDelay)
	}
}

// OnUnlockWaiting is called when Unlock starts to wait for the releases. Unlock does not wait for unresponsive nodes if a
// majority has released the lock or never had it.
func (cand *candidate) OnUnlockWaiting() {
	be := cand.line.backend
	be.countReleases(cand)
	if cand.IsUnlockWaiting() && slices.ContainsFunc(cand.ballot.nodes, func(st nodeState) bool { return st.release == releaseSkipped }) {
		be.Mu.After(quorum.Timeout(cand.TTL)+time.Millisecond, func() { be.countReleases(cand) })
	}
}

// expectsAnswer reports whether some node is expected to answer a release soon.
func (be *Backend) expectsAnswer(cand *candidate) bool {
	now, timeout := time.Now(), quorum.Timeout(cand.TTL)
	for i, st := range cand.ballot.nodes {
		if st.release == releasePending && !be.Servers[i].IsUnavailable(now, timeout) {
			return true
		}
	}
	return false
}

// countReleases answers Unlock as soon as a majority of nodes determines the outcome, and forgets the lock once no
// request is in flight.
func (be *Backend) countReleases(cand *candidate) {
	if cand.State() != lock.Leaving {
		return
	}
	var count [releaseFailed + 1]int
	idle := true
	for i := range cand.ballot.nodes {
		st := &cand.ballot.nodes[i]
		count[st.release]++
		idle = idle && st.op == nil
	}
	need := be.majority
	wasHeld := cand.Token != 0 && errors.Is(cand.Reason(), errs.ErrReleased)
	free, lacking := count[releaseDone]+count[releaseSkipped], count[valueMissing]+count[releaseSkipped]
	switch {
	case !cand.IsUnlockWaiting():
	case count[releaseDone] >= need || !wasHeld && free+count[valueMissing] >= need:
		cand.AnswerUnlock(nil)
	case free >= need && count[releaseDone] > 0 && !be.expectsAnswer(cand):
		cand.AnswerUnlock(nil)
	case lacking >= need:
		cand.AnswerUnlock(errs.Causes(errs.ErrNotHeld, errs.ErrLost, errs.ErrTakenAway))
		cand.ReportFoundLost()
	case free+count[releasePending] < need && lacking+count[releasePending] < need:
		cand.AnswerUnlock(cand.ballot.releaseError())
	}
	if idle {
		if be.Closed() && be.ClientErr == nil && free+count[valueMissing] < need {
			be.SetCloseErr(cand.ballot.releaseError())
		}
		be.forget(cand)
	}
}
