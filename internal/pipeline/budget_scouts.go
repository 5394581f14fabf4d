package pipeline

import (
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
)

// This file decides when scouts are due, how many, and how long they wait. It does no I/O and reads no clock.

const (
	// scoutBurst is how many scouts start together, if the client has as many idle connections.
	scoutBurst = 4

	// scoutPause is the time between two scouts that find no idle connections to use up.
	scoutPause = 2 * StallAfter

	// scoutTimeout is how long such a scout waits for a reply. It may have to greet a slow server first.
	scoutTimeout = scoutBurst * scoutPause

	// briefScoutTimeout is how long other scouts wait. They are back when the next ones start.
	briefScoutTimeout = StallAfter * 4 / 5
)

// scouts is the state of a master's scouts.
type scouts struct {
	inFlight    int
	startedAt   time.Time     // when the latest round started
	pause       time.Duration // from then until the next may start
	newStall    bool          // the round that is due is the first of a stall
	idle        int           // how many idle connections the latest round found
	serverHangs bool          // it had none to use up
	answeredAt  time.Time     // when the latest scout that was answered had started
	waiting     []scoutWaiter // the Servers that have asked for scouts since the last answer
}

// A scoutWaiter is a Server of any type of request.
type scoutWaiter interface{ onScoutAnswered() }

// A scoutRound describes scouts that start together.
type scoutRound struct {
	count   int
	timeout time.Duration // for a near and idle server
	quiet   bool          // their timeouts are kept from the client's hooks: see quietHook
}

// askForScouts records that w waits for a scout's answer, and reports whether a round is due. If so, the caller has to send
// what planScouts returns.
func (bg *Budget) askForScouts(w scoutWaiter, now time.Time) (due bool) {
	sc := &bg.scouts
	if !slices.Contains(sc.waiting, w) {
		sc.waiting = append(sc.waiting, w)
	}
	pause, since := sc.pause, now.Sub(sc.startedAt)
	// The scouts of a wrapped client cannot be given up. The more of them stay beyond the budget, the rarer they get.
	if excess := min(sc.inFlight, -bg.roomForScouts()); excess > 0 {
		pause = min(time.Duration(excess)*ReplyTimeout, time.Minute)
	}
	if since < pause {
		return false
	}
	if since > 2*max(pause, scoutPause) {
		sc.newStall = true
	}
	sc.startedAt, sc.pause = now, StallAfter
	return true
}

// idleIn returns how many idle connections stand between a batch and a new one, given the result of goredis.Pools. Those
// of the main pool do only if the pool for pipelines is full. go-redis also falls back on them when a server that hangs does
// not greet a new connection, but closing them is no progress then.
func (bg *Budget) idleIn(pools []*redis.PoolStats) (idle int) {
	if len(pools) > 1 && int(pools[1].TotalConns) < bg.forPipelines {
		pools = pools[1:]
	}
	for _, pool := range pools {
		idle += int(pool.IdleConns)
	}
	return idle
}

// planScouts returns the round that is due, given the client's idle connections. Brief scouts use up some of those, as long
// as that leaves fewer of them. Otherwise the scouts get new connections, the server itself does not answer, and one scout
// is enough to notice when it does.
func (bg *Budget) planScouts(idle int) scoutRound {
	sc := &bg.scouts
	sc.serverHangs = idle == 0 || (!sc.newStall && idle >= sc.idle)
	sc.idle, sc.newStall = idle, false
	room := bg.roomForScouts()
	round := scoutRound{count: min(idle, scoutBurst, max(room, 1)), timeout: briefScoutTimeout}
	if sc.serverHangs {
		round.count, sc.pause = 1, scoutPause
	}
	switch {
	case bg.keepsScouts:
		round.timeout = ReplyTimeout
	case !sc.serverHangs:
		round.quiet = true
	case room > 0: // beyond the budget, the application may be waiting for this very connection
		round.timeout = scoutTimeout
	}
	return round
}

// roomForScouts returns how many more scouts fit. It is negative if the budget is exceeded.
func (bg *Budget) roomForScouts() int {
	if bg.scouts.serverHangs {
		return bg.size - bg.recent
	}
	return bg.size + bg.spare - bg.recent
}

// takeScout is take for a scout.
func (bg *Budget) takeScout() (period uint64) {
	bg.scouts.inFlight++
	return bg.take()
}

// giveBackScout is giveBack for a scout.
func (bg *Budget) giveBackScout(period uint64) {
	bg.scouts.inFlight--
	bg.giveBack(period)
}

// recordAnswer records that a scout which started at the given time was answered. It returns the Servers to tell.
func (bg *Budget) recordAnswer(began time.Time) (waiting []scoutWaiter) {
	sc := &bg.scouts
	if !began.After(sc.answeredAt) {
		return nil
	}
	// A proxy may answer scouts while the server behind it hangs. The pause then limits how fast batches pile up.
	if bg.used < bg.size+bg.spare {
		sc.startedAt = time.Time{}
	}
	bg.writeOff()
	waiting = sc.waiting
	sc.answeredAt, sc.waiting = began, nil
	return waiting
}

// answeredAt returns when the latest scout that was answered had started.
func (bg *Budget) answeredAt() time.Time { return bg.scouts.answeredAt }
