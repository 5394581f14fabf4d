package pipeline

import (
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

// A stalled batch does not show whether the server hangs, or only its connection has gone silent, as when a firewall has
// forgotten it. Copies of its requests would tell, but not every request may be copied. A scout is a harmless command that
// is sent in their place. Scouts use up the client's other silent connections. If one is answered, the stalled batch
// counts as silent (IsSilent), and the client's next command takes the connection that has just worked.

const (
	// scoutBurst is how many scouts start together, if the client has as many idle connections.
	scoutBurst = 4

	// maxScouts bounds the scouts in flight. It is enough for the pool that go-redis keeps for pipelines. A small pool gets
	// fewer: a server that pauses writes blocks each scout, and the application needs connections for its reads.
	maxScouts = 12

	// scoutLead is how long a scout's reply may precede that of a stalled batch, when a server that hung answers both.
	scoutLead = 20 * time.Millisecond
)

func newScoutCommand() Command { return NewCommand("eval", protocol.TextOf("scout.lua"), 0, "") }

// scouts is the state of a server's scouts. It is guarded by the manager's mutex.
type scouts struct {
	inFlight   int
	limit      int           // for inFlight
	notBefore  time.Time     // when the next may start
	pause      time.Duration // the last pause after a scout that needed a new connection
	answeredAt time.Time     // when the latest scout that was answered had started
}

// IsSilent reports whether the server has answered a scout that started after the batch had stalled. The batch may still
// be executed and answered at any later time.
func (s *Server[R]) IsSilent(b *Batch[R]) bool { return s.isStalled(b, s.scouts.answeredAt) }

// Scout starts scouts for a stalled batch, if any are due. It returns when to call it again. User.Hedge is called as soon
// as the batch is found silent.
func (s *Server[R]) Scout(b *Batch[R], now time.Time) (next time.Time) {
	sc := &s.scouts
	if !s.IsSilent(b) && !now.Before(sc.notBefore) && sc.inFlight < sc.limit {
		sc.notBefore = now.Add(StallAfter)
		s.dispatcher.flushes.Add(1)
		go s.startScouts()
	}
	return now.Add(StallAfter)
}

// startScouts sends a scout over some of the client's idle connections. If it has none, the scout needs a new connection,
// and the pause before the next doubles. It is called without the mutex, as a wrapped client may run a user's code.
func (s *Server[R]) startScouts() {
	defer s.dispatcher.flushes.Done()
	idle := 0
	for _, pool := range Pools(s.direct()) {
		idle += int(pool.IdleConns)
	}
	s.dispatcher.mu.LockFirst()
	defer s.dispatcher.mu.Unlock()
	sc, now := &s.scouts, time.Now()
	if idle == 0 {
		sc.pause = min(max(2*sc.pause, s.rtt.ScaleTimeout(StallAfter)), ReplyTimeout)
		sc.notBefore = now.Add(sc.pause)
	}
	for range min(max(idle, 1), scoutBurst, sc.limit-sc.inFlight) {
		sc.inFlight++
		b := &Batch[R]{Began: now, Cmds: []redis.Cmder{newScoutCommand()}, ctx: s.dispatcher.ctx}
		s.setStamps(b)
		s.dispatcher.flushes.Go(func() { s.sendScout(b) })
	}
}

// sendScout sends one scout. It is called without the mutex.
func (s *Server[R]) sendScout(scout *Batch[R]) {
	s.exchange(scout, new(wire))
	s.dispatcher.mu.LockFirst()
	defer s.dispatcher.mu.Unlock()
	sc := &s.scouts
	sc.inFlight--
	if !scout.answered {
		return
	}
	sc.pause = 0
	s.dispatcher.mu.AfterFirst(scoutLead, func() {
		if !scout.Began.After(sc.answeredAt) || s.dispatcher.isClosed() {
			return
		}
		sc.answeredAt, sc.notBefore = scout.Began, time.Time{}
		for _, b := range slices.Clone(s.inFlight) {
			if !b.hedged && s.IsSilent(b) {
				s.user.Hedge(b, time.Now())
			}
		}
	})
}
