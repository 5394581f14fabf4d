package pipeline

import (
	"cmp"
	"runtime"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

// flush sends a batch and any that follow it. Leave starts it as a goroutine. A few of these goroutines are kept for
// reuse, as growing a new stack costs as much as a system call; Close ends them, and Join waits for them.
func (s *Server[R]) flush(b *Batch[R]) {
	defer s.dispatcher.flushes.Done()
	var pipes pipes
	for b != nil {
		s.sendAll(b, &pipes)
		b = s.park()
	}
	s.dispatcher.mu.LockFirst()
	late := s.dispatcher.phase == drained
	s.dispatcher.mu.Unlock()
	if late { // a reply this late may have caused more requests
		s.dispatcher.drain()
	}
}

// Drain sends the server's remaining requests, and retries failed ones a few times. It reports whether there were any.
// The caller does not hold the mutex.
func (s *Server[R]) Drain() bool {
	for round, pauses := 0, 0; ; round++ {
		s.dispatcher.mu.LockFirst()
		s.resend(time.Now())
		b := s.Take() // also nil if all requests wait for batches in flight
		s.dispatcher.mu.Exit()
		if b == nil {
			return round > 0
		}
		swept := s.sendAll(b, new(pipes))
		s.dispatcher.mu.LockFirst()
		failed := s.Backlog()+s.aside.length > 0
		s.dispatcher.mu.Unlock()
		if failed && !swept {
			time.Sleep(Backoff(pauses))
			pauses++
		}
	}
}

// sendAll sends a batch, and then others for as long as there are any. It reports whether the last one was StaleConn.
func (s *Server[R]) sendAll(b *Batch[R], pipes *pipes) (swept bool) {
	for b != nil {
		s.exchange(b, pipes)
		swept = b.StaleConn
		var more bool
		if b, more = s.complete(b); more {
			b = s.takeSoon()
		}
	}
	return swept
}

// park waits for the next batch. It returns nil if this goroutine is to end.
func (s *Server[R]) park() *Batch[R] {
	m := s.dispatcher.mu
	for {
		m.LockFirst()
		if s.dispatcher.isClosed() || s.parked >= minAtOnce && s.parked >= s.atOnce() {
			m.Unlock()
			return nil
		}
		s.parked++
		m.Unlock()
		b, ok := <-s.work
		if !ok || b != nil {
			return b
		}
		if b = s.takeSoon(); b != nil {
			return b
		}
	}
}

// takeSoon yields, so that goroutines about to submit can join the next batch, and then returns that batch. The caller
// has set waking. It returns nil if another goroutine has sent the requests or will send them.
func (s *Server[R]) takeSoon() *Batch[R] {
	runtime.Gosched()
	s.dispatcher.mu.LockFirst()
	defer s.dispatcher.mu.Exit()
	s.waking = false
	if !s.mayStart() {
		return nil
	}
	return s.Take()
}

// pipes holds the pipelines that one goroutine reuses, for the client and for the node. They are not shared.
type pipes [2]redis.Pipeliner

// pipeFor returns the pipeline for a batch. It reuses the previous one if the client is go-redis's own.
func (s *Server[R]) pipeFor(b *Batch[R], before *pipes) redis.Pipeliner {
	client, patient, last := s.client, s.patientClient, &before[0]
	if s.node != nil && !b.FollowsRedirect {
		client, patient, last = s.node, s.patientNode, &before[1] // directly to the node
	}
	if b.Wait > 0 {
		return WithTimeout(client, ReplyTimeout, b.Wait).Pipeline()
	}
	if _, ok := (*last).(*redis.Pipeline); !ok {
		*last = patient.Pipeline()
	}
	return *last
}

// exchange sends the batch and reads the replies into its commands.
func (s *Server[R]) exchange(b *Batch[R], pipes *pipes) {
	pipe := s.pipeFor(b, pipes)
	b.stamp.putOn(b.Cmds[0].Args())
	_ = pipe.BatchProcess(b.ctx, b.Cmds...)
	var err error
	b.StaleConn = s.sweep.Try(cmp.Or(s.node, s.client), func() error {
		_, err = pipe.Exec(b.ctx)
		return err
	})
	if err != nil {
		// Each command has its own error, except for some errors that affect the whole pipeline. If the connection
		// fails half-way, the client also sets its error on the commands that were already answered.
		for _, cmd := range b.Cmds {
			switch c := cmd.(interface {
				redis.Cmder
				Val() any
			}); {
			case protocol.IsComplete(c.Val()) && !protocol.IsErrorReply(c.Err()):
				c.SetErr(nil)
			case c.Err() == nil && c.Val() == nil:
				c.SetErr(protocol.MarkSetupError(err)) // the client does not set a setup error on the commands
			case !b.WasWritten():
				c.SetErr(protocol.MarkSetupError(c.Err())) // from go-redis 9.24 on, it does
			default:
				c.SetErr(protocol.RedactArgs(c.Err()))
			}
		}
	}
	err = b.Cmds[0].Err()
	b.answered = err == nil || protocol.IsErrorReply(err)
}

// complete passes the replies to the User, and returns the next batch, if there is one. Or it reports that the next
// batch should be taken after yielding, because most callers that just got a reply are about to send again.
func (s *Server[R]) complete(b *Batch[R]) (next *Batch[R], soon bool) {
	s.dispatcher.mu.LockFirst()
	defer s.dispatcher.mu.Exit()
	at := slices.Index(s.underWay, b)
	s.underWay = slices.Delete(s.underWay, at, at+1)
	now := time.Now()
	if b.answered && (b.Wait == 0 || now.Sub(b.Began) < b.Wait) {
		s.rtt.observe(now.Sub(b.Began), b.stamp.writtenAfter(), now)
	}
	again, failed := s.user.HandleReplies(b, now)
	switch {
	case b.StaleConn: // nothing was learned about the server
	case failed:
		s.failures++
		if s.failures > 1 {
			s.resumeAt = now.Add(Backoff(s.failures))
		}
	default:
		s.failures, s.resumeAt = 0, time.Time{}
	}
	for _, r := range slices.Backward(again) {
		s.listOf(r).pushFirst(r)
		s.urgent = s.urgent || r.IsUrgent()
	}
	s.submitBehind(b)
	*b, s.spare = Batch[R]{Packed: b.Packed}, b
	if s.Backlog() == 0 || s.resumeAt.After(now) {
		s.Touch()
		return nil, false
	}
	if s.urgent || s.waking || s.dispatcher.isClosed() {
		return s.Take(), false
	}
	s.waking = true
	return nil, true
}

func (s *Server[R]) watchIn(d time.Duration) {
	s.watching = true
	s.dispatcher.mu.AfterFirst(d, s.watchBatches)
}

// watchBatches asks the User to hedge stalled batches. It reschedules itself as long as batches are in flight.
func (s *Server[R]) watchBatches() {
	s.watching = false
	if s.dispatcher.isClosed() {
		return
	}
	now := time.Now()
	next := time.Time{}
	for _, b := range s.underWay {
		if b.hedged {
			continue
		}
		at := b.hedgeAt
		if at.IsZero() {
			at = s.dueBy(b)
		}
		if !now.Before(at) {
			b.hedgeAt = s.hedge(b, now)
			if b.hedged = b.hedgeAt.IsZero(); b.hedged {
				continue
			}
			at = b.hedgeAt
		}
		if next.IsZero() || at.Before(next) {
			next = at
		}
	}
	if !next.IsZero() { // Take does not move the timer, and a new batch may be due after StallAfter
		s.watchIn(min(max(next.Sub(now), time.Millisecond), StallAfter))
	}
}

// hedge asks the User to send copies of a batch's requests, unless a connection is being made, for which the copies
// would have to wait too. It returns when to check again, or the zero time.
func (s *Server[R]) hedge(b *Batch[R], now time.Time) time.Time {
	s.submitBehind(b)
	if slices.ContainsFunc(s.underWay, func(other *Batch[R]) bool { return !other.WasWritten() && !s.isStalled(other, now) }) {
		return now.Add(StallAfter)
	}
	return s.user.Hedge(b, now)
}

// Take builds a batch from as many pending requests as fit. It returns nil if there are none, or if none may be sent
// now. The caller holds the mutex.
func (s *Server[R]) Take() *Batch[R] {
	if s.spare == nil {
		s.spare = new(Batch[R])
	}
	b, blocking := s.spare, s.dispatcher.limits.Blocking
	if blocking {
		s.Touch() // the other kind of batch may be due too
	}
	if b.Requests = s.next(b.one[:0]); len(b.Requests) == 0 {
		return nil
	}
	s.spare = nil
	b.ctx, b.Began = s.dispatcher.ctx, time.Now()
	b.stamp = &stamp{began: b.Began}
	b.Full, b.blocks = s.pending.length > 0, blocking && !b.Requests[0].GoesFirst()
	s.underWay = append(s.underWay, b)
	s.dispatcher.batches++
	b.Number = s.dispatcher.batches
	s.user.Pack(b)
	if !s.watching {
		s.watchIn(StallAfter)
	}
	return b
}

// next removes and returns the next pending requests. It reuses the given slice if that is large enough.
func (s *Server[R]) next(requests []R) []R {
	limit := MaxBatch
	switch {
	case s.dispatcher.isClosed() && s.failures > 0:
		limit = s.pending.length // Close does not wait for such a server again and again
	case !s.dispatcher.isClosed():
		limit = s.dispatcher.limits.Batch
	}
	if n := min(s.first.length, maxFirst) + min(s.pending.length, limit); n > cap(requests) {
		requests = make([]R, 0, n)
	}
	apart := s.dispatcher.limits.Blocking
	mayGo := func(blocks bool) bool { return !apart || s.dispatcher.isClosed() || s.hasRoom(blocks, time.Now()) }
	for room := mayGo(false); room && s.first.length > 0 && len(requests) < maxFirst; {
		if r := s.first.pop(); !s.user.IsRedundant(r) {
			requests = append(requests, r)
		}
	}
	// Those go alone if many others are pending, but never twice in a row, so that the others do not starve.
	s.wentAlone = !s.wentAlone && len(requests) > 0 && s.pending.length > maxCompany && !s.dispatcher.isClosed()
	if s.wentAlone || apart && len(requests) > 0 || !mayGo(true) {
		return requests
	}
	limit += len(requests)
	for s.pending.length > 0 && len(requests) < limit {
		r := s.pending.pop()
		if s.user.IsRedundant(r) {
			continue
		}
		if b := s.user.MustFollow(r, s.underWay); b != nil {
			b.behind = append(b.behind, r)
		} else {
			requests = append(requests, r)
		}
	}
	s.urgent = s.urgent && s.Backlog() > 0
	return requests
}

// submitBehind submits the requests that waited for the batch.
func (s *Server[R]) submitBehind(b *Batch[R]) {
	for _, r := range b.behind {
		s.user.Submit(r)
	}
	b.behind = nil
}
