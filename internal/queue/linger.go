package queue

import (
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// A stay is that of a key with this manager after its lock was released (WithLinger). Redis has the key taken, by
// the owner value of that lock, and the next caller here has it at once, by that value. So has the next
// after him, until the stay is over.
//
// Invariants:
//   - A stay is over a few milliseconds after Redis has said that nobody stands in the line, however often the key is
//     used meanwhile. Then the key is released in Redis, by the caller who has it or by letGo, before
//     anything is sent for the next.
//   - Nothing is under way that may remove the owner value, and nobody else goes by it: he would take the key from who has
//     it next. A release is sent again only when a stay would long be over, and once one was sent nobody gets the lock by
//     that value any more.
//   - Tokens were drawn while the key had the value, and are given out in order.
//   - One caller at most has the key. Who has it is a lock like any other, which Redis knows by its value.
type stay struct {
	key, value string
	seq        uint64        // of the lock whose value it is
	ttl        time.Duration // of all who have it
	token      int64         // the last that was given out
	first      int64         // the first that was drawn
	last       int64         // the last
	until      time.Time     // when it is over
	validUntil time.Time     // when the lease ends
	timer      *time.Timer   // runs endStay
	wanted     bool          // somebody waits elsewhere
}

// stays are all of a manager. Guarded by its mutex.
type stays struct {
	keys   map[string]*stay  // of those that nobody has at the moment
	lent   map[*ticket]*stay // and of others who has them
	timed  map[string]*stay  // of both, until their time is over
	tokens int               // how many are drawn for one

	listened time.Time // when one last saw to it that the manager hears who waits
}

const (

	// brokenStay is how long whoever has broken a lock that nobody had has to hand on the key, or to have it.
	brokenStay = 100 * time.Millisecond

	// listenAgain bounds how often stays have a connection made for notices, which the server may refuse each time.
	listenAgain = 3 * time.Second

	// How many tokens are drawn at a time: more if they were used up. Those that nobody uses are wasted, and bring
	// the fence ahead of the clock, which it begins anew from if it is lost.
	minStayTokens = 16
	maxStayTokens = 4096
)

// mayLinger reports whether the key may stay with the manager once the lock is released. The caller holds the mutex, as for all below.
func (t *ticket) mayLinger() bool {
	k := t.keeper()
	return t.Options.Linger > 0 && !k.Stopping && k.Ended == nil && k.Opts.Replicas == 0 &&
		(!t.InSession() || t.BeganSession()) && t.Cohort == nil && !t.WasConverted() &&
		t.isQuiet() && !t.joined && !t.copied && !t.Sole
}

// askToKeep appends the call that has Redis keep the key of a lock that is released.
func (o *op) askToKeep(args []any, have *protocol.Loaded) []any {
	t, ln := o.lock, o.lock.line
	o.place = min(max(t.keeper().stays.tokens, minStayTokens), maxStayTokens)
	return protocol.Linger{
		Key: ln.lockArg, Queue: ln.queueArg(), Fence: ln.slot.fence, Value: t.valueArg, TTL: t.ttlArg(), Tokens: o.place,
	}.Append(args, have)
}

// mayStay takes in the answer of linger.lua: whether the key was the lock's until now, and whether it stays. If not, it is to be
// released.
func (k *Keeper) mayStay(o *op, now time.Time) (released, stays bool, err error) {
	t := o.lock
	r, err := protocol.DecodeLinger(o.Cmd.Val())
	first, until := r.Last-int64(o.place)+1, o.Sent.Add(t.Options.LingerFor())
	switch {
	case err != nil, !r.Held:
		return false, false, err
	case r.Last == 0, t.line.slot.lines[t.Key] != nil: // somebody waits, here or elsewhere
		return true, false, nil
	case !now.Before(until): // the way is too long
		k.stays.tokens = o.place / 2
		return true, false, nil
	case !t.mayLinger(), !t.IsAwaited(), first <= t.Token: // nobody looks whether it is broken any more, or has looked
		return true, false, nil
	}
	s := &stay{
		key: t.Key, value: t.Value, seq: t.Seq, ttl: t.TTL, token: first - 1, first: first, last: r.Last,
		until: until, validUntil: o.Sent.Add(t.TTL - k.Drift(t.TTL)),
	}
	s.timer = time.AfterFunc(until.Sub(now), func() {
		k.Mu.Lock()
		defer k.Exit()
		k.endStay(s)
	})
	k.stays.add(s)
	k.stays.timed[s.key] = s
	if now.Sub(k.stays.listened) >= listenAgain {
		k.stays.listened = now
		k.witness.ListenToOthers()
	}
	return true, true, nil
}

func (s *stays) add(x *stay) {
	if s.keys == nil {
		s.keys, s.lent, s.timed = make(map[string]*stay), make(map[*ticket]*stay), make(map[string]*stay)
	}
	s.keys[x.key] = x
}

// takeUp has a new lock get the key at once that stays here, if it may, and else sees to it that the key is released before
// anything is sent for the lock.
func (k *Keeper) takeUp(t *ticket) bool {
	s := k.stays.keys[t.Key]
	if s == nil {
		return false
	}
	now := time.Now() // the call may have begun long ago
	if !t.mayLinger() || t.IsPart() || t.TTL != s.ttl || !s.lasts(now) {
		k.letGo(s)
		return false
	}
	delete(k.stays.keys, t.Key)
	s.token++
	k.stays.lent[t] = s
	t.Seq, t.Value, t.valueArg = s.seq, s.value, s.value
	k.hold(t, s.token, s.validUntil, now)
	return true
}

// lasts reports whether another caller may have the key.
func (s *stay) lasts(now time.Time) bool { return now.Before(s.until) && s.token < s.last }

// layBy moves a held lock to gone that got its key in memory, and leaves the key there for the next. It reports whether that
// can be: else the key is to be released.
func (k *Keeper) layBy(t *ticket) bool {
	s := k.stays.lent[t]
	switch {
	case s == nil:
		return false
	case !s.lasts(time.Now()), !t.mayLinger(), t.line.slot.lines[t.Key] != nil:
		k.stays.learn(s)
		return false
	}
	k.forget(t)
	s.validUntil = t.ValidUntil
	k.stays.add(s)
	return true
}

// cutShort ends the stay of a key for which somebody waits elsewhere. A notice that is lost, late or about an earlier
// stay does no harm: a stay ends by the clock, and may end at any time before.
func (k *Keeper) cutShort(key string) {
	if s := k.stays.timed[key]; s != nil {
		s.until, s.wanted = time.Time{}, true
		k.endStay(s)
	}
}

// endStay releases a key whose stay is over, unless somebody has it: then he does.
func (k *Keeper) endStay(s *stay) {
	k.stays.stopTimer(s)
	if k.stays.keys[s.key] == s {
		k.letGo(s)
	}
}

func (s *stays) stopTimer(x *stay) {
	x.timer.Stop()
	if s.timed[x.key] == x {
		delete(s.timed, x.key)
	}
}

// letGo releases a key that nobody has.
func (k *Keeper) letGo(s *stay) {
	k.drop(s)
	x := k.orphan(s.key, s.value)
	x.TTL = s.ttl // for so long it is tried
	k.submit(&op{kind: opRelease, lock: x, simple: !s.wanted, yields: true})
}

// drop forgets a key that nobody has.
func (k *Keeper) drop(s *stay) {
	delete(k.stays.keys, s.key)
	k.stays.stopTimer(s)
	k.stays.learn(s)
}

// learn takes in how many tokens were used up in a stay that is over.
func (s *stays) learn(x *stay) {
	drawn := int(x.last - x.first + 1)
	if used := int(x.token - x.first + 1); used == drawn {
		s.tokens = 2 * drawn
	} else if used < drawn/4 {
		s.tokens = drawn / 2
	}
}
