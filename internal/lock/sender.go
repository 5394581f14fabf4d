package lock

import (
	"context"
	"errors"
	"time"

	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// What a manager sends goes out in batches, one pipeline each: see the package pipeline, which knows when. What
// follows from how a batch fared stands here, and what follows from each answer in answer.go.

const (
	// tellAfter is for how long a request has been failing when the log says so, which
	// it does once a minute at most.
	tellAfter = 2500 * time.Millisecond
	tellAgain = time.Minute
)

// An asker is what the pipeline to a server knows of who uses it.
type asker struct{ *shard }

// submit hands an op over to be sent once the caller, who holds m.mu, lets go of
// it with exit. So what is submitted together is sent together, and in order.
func (m *Manager) submit(o *op) { m.keeper.shardFor(o).Submit(o) }

// Submit submits what could not be sent where it was to be: its slot may have moved.
func (a asker) Submit(o *op) { a.m.submit(o) }

// IsSettled reports whether another copy of the request was answered.
func (a asker) IsSettled(o *op) bool { return o.isAnswered() }

// IsInVain reports whether a request that Redis was not ready for need not be sent again: another copy was answered, or
// the caller has gone meanwhile.
func (a asker) IsInVain(o *op, now time.Time) bool {
	switch {
	case o.isAnswered():
		return true
	case o.acquires() && o.lock.state != waiting:
		a.conclude(o, o.lock.extras().failure, now)
		return true
	}
	return false
}

// Stalled has the topology looked at, as servers may have changed.
func (a asker) Stalled() { a.m.topology.unsettled(a.m) }

// TakeIn takes in the replies to a batch. It returns what is to be sent again, and whether the server has failed.
func (a asker) TakeIn(sent *pipeline.Batch[*op], now time.Time) (again []*op, failed bool) {
	s, m, b := a.shard, a.m, sent.Packed.(*batch)
	if len(b.raises) > 0 {
		s.takeInFences(b, now)
	}
	m.expect(len(b.Requests))
	for _, o := range b.Requests {
		err := o.err()
		o.failure = protocol.Success
		if err != nil {
			if b.IsCut() && errors.Is(err, context.Canceled) {
				err = ErrClosed // by Close: no caller's context goes with a batch
			}
			o.failure = protocol.Classify(err)
			s.proven = s.proven && !protocol.IsDenied(err)
		}
		if o.kind == opClaim && (err != nil && o.draw.unanswered() || o.hasBegunFence()) {
			m.mendFence(o.slot())
		}
		if o.failure == protocol.ClientEnded {
			if s.mayFollow(b) { // the cluster's client closes those of servers that have left it
				s.mayHaveMoved(o, err)
				o.follow = true
				again = append(again, o)
				continue
			}
			m.clientClosed(s, err)
		}
		switch {
		case (o.acquires() || o.kind == opRelease) && o.copies != nil && !m.settles(o, err):
			failed = failed || !o.failure.Settled() && !o.failure.Refused()
			continue
		case o.failure == protocol.NoScript:
			s.loaded = protocol.Loaded{}
			s.doubt() // it had the script: it may be another server
			again = append(again, o)
			continue
		case !o.failure.Settled() && !m.topology.strayed(err):
			refused := o.failure.Refused()
			failed = failed || !refused
			s.amiss(o, err, now)
			o.attempts++
			mayHaveRun := o.failure.MayHaveRun() && b.WasWritten() // a limiter may have refused to send it
			if mayHaveRun {
				o.wasRepeated()
			}
			o.uncertain = o.uncertain || o.halfDone()
			if o.acquires() && (mayHaveRun || o.halfDone()) {
				o.lock.own = true
			}
			redirected := o.failure == protocol.Elsewhere && !o.follow
			s.mayHaveMoved(o, err)
			o.follow = o.failure == protocol.Elsewhere
			if o.acquires() {
				m.unreached(o.lock, s.HasAnswered(), o.failure == protocol.Unsent, now)
			}
			if !m.tryAgain(o, err, now) {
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
			o.lock.unreached = false
		}
		o.replicas = b.replicas()
		s.conclude(o, err, now)
	}
	if failed {
		m.topology.unsettled(m)
	} else {
		m.topology.heard()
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
	if c := o.copies; c != nil && !o.extends() && !o.failure.Settled() {
		c.aside = false
		awaited := o.lock == nil || o.kind == opRelease || o.lock.state == waiting
		if !c.settledBy(awaited && !o.failure.Refused()) {
			return
		}
	}
	o.kind.complete(s.m, o, s, err, now)
}

// amiss takes in that an op failed which may be served yet, and tells of it once that
// has gone on for long.
func (s *shard) amiss(o *op, err error, now time.Time) {
	if o.since.IsZero() {
		o.since = now
	}
	if now.Sub(o.since) < tellAfter || now.Sub(s.toldAt) < tellAgain {
		return
	}
	s.toldAt = now
	s.m.warn("requests are not served, and are sent again", "error", err,
		"for", now.Sub(o.since).Round(100*time.Millisecond), "waiting for", o.failure.Awaited())
}

// mayFollow tells whether the cluster's client may know better where to send what
// the client of one of its servers was closed for.
func (s *shard) mayFollow(b *batch) bool {
	return s.m.topology.sharded() && s.node != nil && !b.Follow
}

// clientClosed: nothing can be sent any more through the client of this shard, nor will
// ever be. Where the others are no majority, nobody can be served: all who wait
// are told.
func (m *Manager) clientClosed(s *shard, err error) {
	s.clientEnded = true
	if m.ended != nil || m.keeper.suffice(m.open()) {
		return
	}
	m.ended = err
	m.warn("the client was closed before the manager: nothing can be acquired, renewed or released", "error", err)
	m.renewals.stop()
	m.allLines(func(ln *line) {
		for ln.first != nil {
			m.abandon(ln.first, err)
		}
	})
}

// open returns how many shards have a client that was not closed, as far as is known.
func (m *Manager) open() (n int) {
	for _, s := range m.shards {
		if !s.clientEnded {
			n++
		}
	}
	return n
}

// refuse puts an op aside that Redis was not ready for.
func (s *shard) refuse(o *op, now time.Time) {
	s.m.topology.unsettled(s.m)
	s.PutAside(o, now.Add(pipeline.Backoff(int(o.attempts))), now)
}
