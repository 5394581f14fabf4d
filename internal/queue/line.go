package queue

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// A line is this manager's part of the line for one key: the callers that wait
// here, in the order in which they came. The line of all processes is the
// queue in Redis. Guarded by the manager's mutex.
//
// Invariants:
//   - at most one batch of acquires of a line is under way, and newcomers are
//     held back until it is answered, so that they join in the order in which
//     they called;
//   - those who were not yet sent are the last in the line here;
//   - a line with waiters has lookAt set, or an acquire for one of them under
//     way: no wake-up can be lost for good;
//   - a line is in its slot for as long as it has waiters or acquires
//     under way, and for lock.LineMemory after it was last found contended.
type line struct {
	lock.Line
	slot *slot

	lockArg any               // the key, as an argument of commands
	args    *protocol.KeyArgs // what scripts get; nil: none has needed them

	unsent *ticket // the first of those who were not yet sent to Redis; nil: all were

	acquiring int32 // acquires under way, of those who wait here
	trying    int32 // and those of TryLock
	claiming  bool  // the one under way is a claim
	lookAgain bool  // something happened while a look was under way
	watched   bool  // subscribed to the key's events

	pace   time.Duration // for how long callers here keep the lock, once some have passed it on
	motion *motion       // nil: nobody has had to wait

	founder ticket // of the first tenure; most lines never have another, so this saves an allocation

}

// motion is what a line needs only if somebody has to wait in it: to be looked after, and to tell whether it stands still.
type motion struct {
	timer    *time.Timer   // runs tick
	lookAt   time.Time     // when to look after the line; zero if that is not set
	shortest time.Duration // the shortest lease that may be handed out ahead of us

	watchAt time.Time     // when to subscribe to the key's events; zero: not set
	movedAt time.Time     // when a waiter here last became the holder
	calm    time.Duration // how much longer than quiet the line must have stood still
	noise   int32         // events in a row that freed nothing
	noiseAt time.Time     // when the last of them came
}

// moves returns the motion of a line in which somebody has to wait.
func (ln *line) moves() *motion {
	if ln.motion == nil {
		ln.motion = new(motion)
	}
	return ln.motion
}

// moved takes in that a waiter here has become the holder. That is of no account before anybody has had to wait.
func (ln *line) moved(now time.Time) {
	if ln.motion != nil {
		ln.motion.movedAt = now
	}
}

// stopTimer has the line looked after no more.
func (ln *line) stopTimer() {
	if ln.motion != nil && ln.motion.timer != nil {
		ln.motion.timer.Stop()
	}
}

const (

	// unboundedLook is how often a key is looked after whose holder set no TTL.
	unboundedLook = time.Second

	// shortestLook bounds how often a line is looked after on account of short
	// leases that may have been handed out in it.
	shortestLook = 500 * time.Millisecond

	// quiet is how long a line must stand still before its key's events are
	// subscribed to. A line that moves needs none.
	quiet = 20 * time.Millisecond

	// maxQuiet bounds how long that becomes for a line that had to be left alone
	// again: it doubles each time.
	maxQuiet = time.Second

	// noiseLimit is how many events that free nothing may come, each within quiet of the one before,
	// before the subscription is given up again.
	noiseLimit = 8
)

// lineIn returns the line for a key, a new one if need be. The caller holds the mutex.
func (k *Keeper) lineIn(sl *slot, key string) *line {
	ln := sl.lines[key]
	if ln == nil {
		ln = newLine(key, sl)
		sl.lines[key] = ln
	}
	return ln
}

func newLine(key string, sl *slot) *line {
	return &line{Line: lock.Line{Key: key}, slot: sl, lockArg: key}
}

// first and last return the waiters at the ends of the line, or nil.
func (ln *line) first() *ticket { return ticketOf(ln.First) }
func (ln *line) last() *ticket  { return ticketOf(ln.Last) }

// scriptKeys returns the arguments of scripts that name the keys. Many a line
// is gone before it needs them.
func (ln *line) scriptKeys() []any {
	if ln.args == nil {
		ln.args = (*protocol.KeyArgs)(protocol.ScriptKeys(ln.Key, ln.lockArg, ln.slot.fence))
	}
	return ln.args[:]
}

// queueArg returns the argument that names the queue, which is all that a simple
// release needs.
func (ln *line) queueArg() any { return protocol.QueueOf(ln.Key) }

// firstInQueue returns the first waiter that stands in the queue in Redis.
func (ln *line) firstInQueue() *ticket { return ln.joinedBeside(nil) }

// joinedBeside returns the first one but for the given one.
func (ln *line) joinedBeside(other *ticket) *ticket {
	return ln.firstJoined(func(t *ticket) bool { return t != other })
}

// neverLeft returns the first waiter that stands in the queue and has not taken its place there again by itself.
func (ln *line) neverLeft() *ticket {
	return ln.firstJoined(func(t *ticket) bool { return !t.returned })
}

// firstJoined returns the first waiter that stands in the queue and is as asked for; nil if none is.
func (ln *line) firstJoined(is func(*ticket) bool) *ticket {
	for t := ln.first(); t != ln.unsent; t = t.next() {
		if t.joined && is(t) {
			return t
		}
	}
	return nil
}

// takeUnsent takes the first out of those who were not yet sent, or a cohort of the first.
func (k *Keeper) takeUnsent(ln *line) *ticket {
	k.unite(ln)
	t := ln.unsent
	if t != nil {
		ln.unsent = t.next()
	}
	return t
}

// sendAgain has a waiter that does not stand in the queue sent anew, before those who
// came after it. Another one may be about to be sent anew as well, who came earlier.
func (ln *line) sendAgain(t *ticket) {
	if ln.unsent == nil || t.Seq < ln.unsent.Seq {
		ln.unsent = t
	}
}

// seemsFree tells whether a plain claim is worth a try: nobody waits or is
// being served here, and the key was not found taken of late.
func (ln *line) seemsFree(now time.Time) bool {
	return ln.acquiring == 0 && ln.firstInQueue() == nil && now.Sub(ln.Contended) > lock.LineMemory
}

// pump sends what can be sent of a line. The caller holds the mutex.
func (k *Keeper) pump(ln *line, now time.Time) {
	if ln.acquiring > 0 || ln.unsent == nil || k.Closed {
		return
	}
	if ln.seemsFree(now) {
		if t := k.takeUnsent(ln); t != nil {
			ln.claiming = true
			k.claim(t)
			for n := 1; t.IsShared() && ln.unsent != nil && ln.unsent.IsShared() && n < pipeline.MaxBatch; n++ {
				k.claim(k.takeUnsent(ln)) // they may well get in together
			}
		}
		return
	}
	if !ln.slot.ready {
		k.listen(ln.slot) // pumps its lines once grants can arrive
		k.lookBy(ln, now, -1)
		return
	}
	for n := 0; n < pipeline.MaxBatch && ln.unsent != nil; n++ { // the rest once these are answered
		k.sendAcquire(&op{kind: opAcquire, lock: k.takeUnsent(ln), join: true})
	}
}

// claim tries for a key that is thought to be free: by plain commands, unless others may
// hold it as well. The caller holds the mutex.
func (k *Keeper) claim(t *ticket) {
	if t.IsShared() {
		k.sendAcquire(&op{kind: opAcquire, lock: t})
	} else {
		k.sendAcquire(&op{kind: opClaim, lock: t})
	}
}

// sendAcquire sends an opClaim or opAcquire. The caller holds the mutex.
func (k *Keeper) sendAcquire(o *op) {
	t := o.lock
	o.Uncertain = t.trace // the key may hold its value from before
	t.inFlight, t.trace = true, true
	if o.join {
		k.tickets[t.Seq] = t
	}
	if t.Try {
		t.line.trying++
	} else {
		t.line.acquiring++
	}
	k.submit(o)
}

// look has Redis tell how the line stands, and takes the lock if it is free and
// it is our turn. The caller holds the mutex.
func (k *Keeper) look(ln *line) {
	t := ln.firstInQueue()
	switch {
	case t == nil:
		k.pump(ln, time.Now())
	case t.inFlight:
		ln.lookAgain = true
	default:
		k.sendAcquire(&op{kind: opAcquire, lock: t, join: true, look: true})
	}
}

// rejoin has all waiters of the line join again, each in its old place, after
// the queue in Redis was found to have lost them. The caller holds the mutex.
func (k *Keeper) rejoin(ln *line) {
	k.Warn("line was lost in Redis, joining again", "key", ln.Key, "waiters", ln.Length)
	for t := ln.first(); t != nil; t = t.next() {
		switch {
		case !t.joined, t.inFlight:
		default:
			k.sendAcquire(&op{kind: opAcquire, lock: t, join: true, rejoin: true})
		}
	}
}

// lookBy sets when to look after the line: when the holder's lease is over, or
// sooner if a shorter lease may be handed out before that. The caller holds
// the mutex.
//
// Looking once in the shortest lease of the line is enough: a lease that began
// after the last look cannot end before the next.
func (k *Keeper) lookBy(ln *line, now time.Time, lease time.Duration) {
	mo := ln.moves()
	if lease < 0 {
		lease = unboundedLook
	}
	if ln.slot.trust.deaf >= maxDeaf {
		lease = min(lease, unboundedLook)
	}
	if mo.shortest > 0 {
		lease = min(lease, max(mo.shortest, shortestLook))
	}
	at := now.Add(lease + time.Millisecond)
	if ln.moves().lookAt.IsZero() || at.Before(ln.moves().lookAt) {
		ln.moves().lookAt = at
	}
	if !ln.watched && mo.watchAt.IsZero() && k.Opts.Keyspace != lock.KeyspaceOff {
		mo.watchAt = now.Add(quiet + mo.calm)
	}
	k.setTimer(ln, now)
}

func (k *Keeper) setTimer(ln *line, now time.Time) {
	mo, at := ln.moves(), ln.moves().lookAt
	if at.IsZero() || !mo.watchAt.IsZero() && mo.watchAt.Before(at) {
		at = mo.watchAt
	}
	switch {
	case at.IsZero():
	case mo.timer == nil:
		mo.timer = time.AfterFunc(at.Sub(now), func() { k.tick(ln) })
	default:
		mo.timer.Reset(at.Sub(now))
	}
}

// tick runs when the line's timer does.
func (k *Keeper) tick(ln *line) {
	k.Mu.Lock()
	defer k.Exit()
	if k.Closed || ln.slot.lines[ln.Key] != ln {
		return
	}
	now := time.Now()
	if ln.Length == 0 {
		ln.moves().lookAt, ln.moves().watchAt = time.Time{}, time.Time{}
		k.tidy(ln, now)
		return
	}
	k.lookIfDue(ln, now)
}

// lookIfDue looks after the line when that is due, or has its key's events subscribed to.
func (k *Keeper) lookIfDue(ln *line, now time.Time) {
	if mo := ln.moves(); !mo.watchAt.IsZero() && !now.Before(mo.watchAt) {
		if still := now.Sub(mo.movedAt); still < quiet+mo.calm {
			mo.watchAt = mo.movedAt.Add(quiet + mo.calm)
		} else {
			mo.watchAt = time.Time{}
			k.watch(ln)
		}
	}
	if !ln.moves().lookAt.IsZero() && !now.Before(ln.moves().lookAt) {
		ln.moves().lookAt = time.Time{}
		if ln.firstInQueue() == nil && !ln.slot.ready {
			k.knock(ln)
		} else {
			k.look(ln)
		}
	}
	k.setTimer(ln, now)
}

// knock tries for the lock on behalf of the first here, while there is no
// subscription, without which nobody can wait in the queue. The caller holds
// the mutex.
func (k *Keeper) knock(ln *line) {
	if ln.acquiring > 0 {
		return
	}
	if t := k.takeUnsent(ln); t != nil {
		k.sendAcquire(&op{kind: opAcquire, lock: t})
	}
}

// tidy drops a line that has nothing to do. The caller holds the mutex.
func (k *Keeper) tidy(ln *line, now time.Time) {
	if ln.Length > 0 || ln.acquiring > 0 || ln.trying > 0 || ln.slot.lines[ln.Key] != ln {
		return
	}
	if rest := ln.Contended.Add(lock.LineMemory).Sub(now); rest > 0 && !k.Closed {
		ln.moves().lookAt, ln.moves().watchAt = now.Add(rest), time.Time{}
		k.setTimer(ln, now)
		return
	}
	delete(ln.slot.lines, ln.Key)
	ln.stopTimer()
	if ln.watched {
		k.unwatch(ln)
	}
	if len(ln.slot.lines) == 0 {
		k.topology.idle(k, ln.slot)
	}
}
