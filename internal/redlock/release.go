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
)

// This file removes a lock from the nodes, and counts their answers.

// releaseAll releases the lock on every node that may have it, including those that have not answered.
func (k *Backend) releaseAll(t *candidate) {
	for i := range t.ballot.nodes {
		k.withdraw(t, i)
		st := &t.ballot.nodes[i]
		st.toRelease, st.freed = true, releasePending
		k.proceed(t, i)
	}
}

// cleanUp cleans up after a lock that has ended, by releasing it on the nodes.
func (k *Backend) cleanUp(t *candidate) {
	b := t.ballot
	if b == nil {
		k.forget(t)
		return
	}
	if v := b.vote; v != nil {
		v.decide()
		v.timer.Stop()
	}
	k.releaseAll(t)
	k.countReleases(t)
}

// nodeReleased handles the answer of retract.lua.
func (k *Backend) nodeReleased(o *op, err error) {
	t, st := o.candidate, &o.candidate.ballot.nodes[o.node]
	var r protocol.ReleaseReply
	if err == nil {
		r, err = protocol.DecodeRelease(o.Cmd.Val())
	}
	switch {
	case err != nil:
		st.freed, st.err = releaseFailed, err
		if (k.Ended == nil || t.Token != 0) && !k.Servers[o.node].health.reported {
			k.Warn("release failed at a node, the lease has to run out",
				"key", t.Key, "owner", ownvalue.ID(t.Value), "node", o.node+1, "error", err)
		}
	case r.Released || o.Uncertain: // an attempt whose answer was lost may have done it
		st.freed = releaseDone
	default:
		st.freed = valueMissing
	}
	st.mayHold, st.toRelease = false, false
	if o.value == t.valueArg && (err != nil || o.Uncertain) {
		st.lateRelease = time.Now().Add(maxDelay)
	}
}

// Awaited makes Unlock wait for the answers to the releases. It waits for overdue ones only if it must: enough nodes
// may never have had the lock.
func (t *candidate) Awaited() {
	k := t.line.backend
	k.countReleases(t)
	if t.IsAwaited() && slices.ContainsFunc(t.ballot.nodes, func(st nodeState) bool { return st.freed == notAsked }) {
		k.Mu.After(quorum.Timeout(t.TTL)+time.Millisecond, func() { k.countReleases(t) })
	}
}

// expectsAnswer reports whether some node is expected to answer a release soon.
func (k *Backend) expectsAnswer(t *candidate) bool {
	now, timeout := time.Now(), quorum.Timeout(t.TTL)
	for i, st := range t.ballot.nodes {
		if st.freed == releasePending && !k.Servers[i].IsAway(now, timeout) {
			return true
		}
	}
	return false
}

// countReleases tells Unlock as soon as a majority of nodes says what became of the lock,
// and forgets the lock once no node has anything of it.
func (k *Backend) countReleases(t *candidate) {
	if t.State() != lock.Leaving {
		return
	}
	var count [releaseFailed + 1]int
	idle := true
	for i := range t.ballot.nodes {
		st := &t.ballot.nodes[i]
		count[st.freed]++
		idle = idle && st.op == nil
	}
	need := k.majority
	wasHeld := t.Token != 0 && errors.Is(t.Reason(), errs.ErrReleased)
	free, lacking := count[releaseDone]+count[notAsked], count[valueMissing]+count[notAsked]
	switch {
	case !t.IsAwaited():
	case count[releaseDone] >= need || !wasHeld && free+count[valueMissing] >= need:
		t.AnswerUnlock(nil)
	case free >= need && count[releaseDone] > 0 && !k.expectsAnswer(t):
		t.AnswerUnlock(nil)
	case lacking >= need:
		t.AnswerUnlock(errs.Causes(errs.ErrNotHeld, errs.ErrLost, errs.ErrTakenAway))
		t.ReportFoundLost()
	case free+count[releasePending] < need && lacking+count[releasePending] < need:
		t.AnswerUnlock(t.ballot.notReleased())
	}
	if idle {
		if k.Closed() && k.Ended == nil && free+count[valueMissing] < need {
			k.FailClose(t.ballot.notReleased())
		}
		k.forget(t)
	}
}
