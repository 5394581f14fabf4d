package queue

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// What a manager sends goes out in batches, one pipeline each: see the package pipeline, which knows when. What
// follows from how a batch fared stands here, and what follows from each answer in answer.go.

// An asker is what the pipeline to a server knows of who uses it.
type asker struct{ *shard }

// submit hands an op over to be sent once the caller, who holds the mutex, lets go of
// it with exit. So what is submitted together is sent together, and in order.
func (k *Keeper) submit(o *op) { k.shardOf(o.slot()).Submit(o) }

// Submit submits what could not be sent where it was to be: its slot may have moved.
func (a asker) Submit(o *op) { a.m.submit(o) }

// IsSettled reports whether another copy of the request was answered.
func (a asker) IsSettled(o *op) bool { return o.IsAnswered() }

// IsInVain reports whether a request that Redis was not ready for need not be sent again: another copy was answered, or
// the caller has gone meanwhile.
func (a asker) IsInVain(o *op, now time.Time) bool {
	switch {
	case o.IsAnswered():
		return true
	case o.acquires() && o.lock.State() != lock.Waiting:
		a.conclude(o, o.lock.Failure(), now)
		return true
	}
	return false
}

// Stalled has the topology looked at, as servers may have changed.
func (a asker) Stalled() { a.m.topology.suspect(a.m) }

// TakeIn takes in the replies to a batch. It returns what is to be sent again, and whether the server has failed.
func (a asker) TakeIn(sent *pipeline.Batch[*op], now time.Time) (again []*op, failed bool) {
	s, k, b := a.shard, a.m, sent.Packed.(*batch)
	if len(b.raises) > 0 {
		s.takeInFences(b, now)
	}
	cut := b.IsCut()
	k.Expect(len(b.Requests))
	for _, o := range b.Requests {
		err := o.Classify(o.err(), cut)
		if err != nil {
			s.proven = s.proven && !protocol.IsDenied(err)
		}
		if o.kind == opClaim && (err != nil && o.draw.unanswered() || o.hasBegunFence()) {
			k.mendFence(o.slot())
		}
		if o.Failure == protocol.ClientEnded {
			if s.mayFollow(b) { // the cluster's client closes those of servers that have left it
				s.mayHaveMoved(o, err)
				o.follow = true
				again = append(again, o)
				continue
			}
			s.ClientEnded = true
			k.ClientClosed(err)
		}
		switch {
		case (o.acquires() || o.kind == opRelease) && o.Copies != nil && !k.isDecisive(o, err):
			failed = failed || !o.Failure.Settled() && !o.Failure.Refused()
			continue
		case o.Failure == protocol.NoScript:
			s.Loaded = protocol.Loaded{}
			s.doubt() // it had the script: it may be another server
			again = append(again, o)
			continue
		case !o.Failure.Settled() && !k.topology.strayed(err):
			refused := o.Failure.Refused()
			failed = failed || !refused
			mayHaveRun := s.Failed(&o.Attempt, sent, err, now)
			if mayHaveRun {
				o.wasRepeated()
			}
			o.Uncertain = o.Uncertain || o.halfDone()
			if o.acquires() && (mayHaveRun || o.halfDone()) {
				o.lock.own = true
			}
			redirected := o.Failure == protocol.Elsewhere && !o.follow
			s.mayHaveMoved(o, err)
			o.follow = o.Failure == protocol.Elsewhere
			if o.acquires() {
				o.lock.NoteReach(s.HasAnswered(), o.Failure == protocol.Unsent, now, (*lock.Tenure).Failure)
			}
			if !k.tryAgain(o, err, now) {
				break
			}
			if refused && !redirected {
				s.refuse(o, now)
			} else {
				again = append(again, o)
			}
			continue
		}
		if o.acquires() {
			o.lock.Reached()
		}
		o.replicas = b.replicas()
		s.conclude(o, err, now)
	}
	if failed {
		k.topology.suspect(k)
	} else {
		k.topology.heard()
		if s.events.doubted {
			s.events.probeAll(now)
		}
	}
	return again, failed
}

// conclude takes in the answer to an op that is not sent again. Of several copies a refusal
// counts as the answer from now on, unless another was answered meanwhile; any other
// failure does if it is the last, or nobody waits for the lock any more.
func (s *shard) conclude(o *op, err error, now time.Time) {
	if c := o.Copies; c != nil && !o.extends() && !o.Failure.Settled() {
		c.Aside = false
		awaited := o.lock == nil || o.kind == opRelease || o.lock.State() == lock.Waiting
		if !c.Decides(awaited && !o.Failure.Refused()) {
			return
		}
	}
	o.kind.complete(s.m, o, s, err, now)
}

// mayFollow tells whether the cluster's client may know better where to send what
// the client of one of its servers was closed for.
func (s *shard) mayFollow(b *batch) bool {
	return s.m.topology.sharded() && s.Node != nil && !b.Follow
}

// refuse puts an op aside that Redis was not ready for.
func (s *shard) refuse(o *op, now time.Time) {
	s.m.topology.suspect(s.m)
	s.PutAside(o, now.Add(pipeline.Backoff(int(o.Attempts))), now)
}
