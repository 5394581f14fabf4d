package pipeline

import (
	"math"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/protocol"
)

// A stalled batch does not show whether the server hangs, or only its connection has gone silent, as when a firewall has
// forgotten it. Copies of its requests would tell, but not every request may be copied, and each copy keeps its
// connection until it times out. A scout is a harmless command that is sent in their place, and is soon given up. Scouts
// use up the client's other silent connections. If one is answered, the stalled batch counts as silent (IsSilent), and
// the client's next command takes the connection that has just worked.

const (
	// scoutBurst is how many scouts start together, if the client has as many idle connections.
	scoutBurst = 4

	// scoutPause is the time between two scouts that find no idle connections to use up.
	scoutPause = 2 * StallAfter

	// scoutTimeout is how long such a scout waits for a reply. It may have to greet a slow server first.
	scoutTimeout = scoutBurst * scoutPause

	// briefScoutTimeout is how long other scouts wait. They are back when the next ones start.
	briefScoutTimeout = StallAfter * 4 / 5

	// scoutLead is how long a scout's reply may precede that of a stalled batch, when a server that hung answers both.
	scoutLead = 20 * time.Millisecond
)

func newScoutCommand() Command { return NewCommand("eval", protocol.TextOf("scout.lua"), 0, "") }

// scouts is the state of a master's scouts. It is guarded by the manager's mutex.
type scouts struct {
	inFlight    int
	startedAt   time.Time     // when the latest scouts started
	pause       time.Duration // from then until the next may start
	idle        int           // how many idle connections the client had then
	serverHangs bool          // they had no idle connections to use up
	answeredAt  time.Time     // when the latest scout that was answered had started
	waiting     []scoutWaiter // the Servers that have asked for scouts since the last answer
}

// A scoutWaiter is a Server of any type of request.
type scoutWaiter interface{ onScoutAnswered() }

// IsSilent reports whether the server has answered a scout that started after the batch had stalled. The batch may still
// be executed and answered at any later time.
func (s *Server[R]) IsSilent(b *Batch[R]) bool { return s.isStalled(b, s.budget.scouts.answeredAt) }

// Scout starts scouts for a stalled batch, if any are due. It returns when to call it again. User.Hedge is called as soon
// as the batch is found silent.
func (s *Server[R]) Scout(b *Batch[R], now time.Time) (next time.Time) {
	if !s.IsSilent(b) {
		s.scoutIfDue(now)
	}
	return now.Add(StallAfter)
}

func (s *Server[R]) scoutIfDue(now time.Time) {
	sc := &s.budget.scouts
	if !slices.Contains(sc.waiting, scoutWaiter(s)) {
		sc.waiting = append(sc.waiting, s)
	}
	pause, since := sc.pause, now.Sub(sc.startedAt)
	// The scouts of a wrapped client cannot be given up. The more of them stay beyond the budget, the rarer they get.
	if excess := min(sc.inFlight, -s.budget.roomForScouts()); excess > 0 {
		pause = min(time.Duration(excess)*ReplyTimeout, time.Minute)
	}
	if since < pause {
		return
	}
	if since > 2*max(pause, scoutPause) { // these are the first scouts of a stall
		sc.idle = math.MaxInt
	}
	sc.startedAt, sc.pause = now, StallAfter
	s.dispatcher.flushes.Add(1)
	go s.startScouts()
}

// startScouts sends brief scouts over some of the client's idle connections, as long as that leaves fewer of them.
// Otherwise the scouts get new connections, the server itself does not answer, and one scout is enough to notice when it
// does. It is called without the mutex, as a wrapped client may run a user's code.
func (s *Server[R]) startScouts() {
	defer s.dispatcher.flushes.Done()
	idle := 0
	for _, pool := range goredis.Pools(s.direct()) {
		idle += int(pool.IdleConns)
	}
	s.dispatcher.mu.LockFirst()
	defer s.dispatcher.mu.Unlock()
	sc := &s.budget.scouts
	sc.serverHangs = idle == 0 || idle >= sc.idle
	room := s.budget.roomForScouts()
	count, timeout := min(idle, scoutBurst, max(room, 1)), briefScoutTimeout
	if sc.serverHangs {
		count, sc.pause = 1, scoutPause
		if room > 0 { // beyond the budget, the application may be waiting for this very connection
			timeout = scoutTimeout
		}
	}
	sc.idle = idle
	for range count {
		sc.inFlight++
		b := &Batch[R]{Began: time.Now(), Cmds: []redis.Cmder{newScoutCommand()}, ctx: s.dispatcher.ctx}
		b.timeout, b.period = s.rtt.ScaleTimeout(timeout), s.budget.take()
		s.setStamps(b)
		s.dispatcher.flushes.Go(func() { s.sendScout(b) })
	}
}

// sendScout sends one scout. It is called without the mutex.
func (s *Server[R]) sendScout(scout *Batch[R]) {
	s.exchange(scout, new(wire))
	s.dispatcher.mu.LockFirst()
	defer s.dispatcher.mu.Unlock()
	s.budget.scouts.inFlight--
	s.budget.giveBack(scout.period)
	if scout.answered {
		s.dispatcher.mu.AfterFirst(scoutLead, func() { s.budget.onScoutAnswered(scout.Began) })
	}
}

// onScoutAnswered tells the waiting Servers that a scout which started at the given time was answered.
func (bg *Budget) onScoutAnswered(began time.Time) {
	sc := &bg.scouts
	if !began.After(sc.answeredAt) {
		return
	}
	// A proxy may answer scouts while the server behind it hangs. The pause then limits how fast batches pile up.
	if bg.used < bg.size+bg.spare {
		sc.startedAt = time.Time{}
	}
	bg.writeOff()
	waiting := sc.waiting
	sc.answeredAt, sc.waiting = began, nil
	for _, s := range waiting {
		s.onScoutAnswered()
	}
}

// onScoutAnswered hedges the batches that were found silent, and sends the requests that they have held up.
func (s *Server[R]) onScoutAnswered() {
	if s.dispatcher.isClosed() {
		return
	}
	for _, b := range slices.Clone(s.inFlight) {
		if !b.hedged && s.IsSilent(b) {
			s.user.Hedge(b, time.Now())
		}
	}
	s.Touch()
}
