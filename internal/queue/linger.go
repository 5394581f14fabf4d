package queue

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
)

// A linger is a period for which a key stays with this manager after its lock was released (WithLinger). In Redis the
// key keeps that lock's owner value. Until the period is over, local callers get the key at once under that value.
//
// Invariants:
//   - A linger ends a few milliseconds after Redis reported an empty queue, however often the key is used meanwhile.
//     Then its holder or lingers.release releases the key in Redis, before anything is sent for the next caller.
//   - No request that may remove the owner value is in flight, and nobody else uses the value: either would take the
//     key from its next holder. A release is resent only when a linger would long be over, and once a release was sent,
//     nobody gets the lock under that value any more.
//   - Tokens were drawn while the key had the value, and are given out in order.
//   - At most one caller has the key. Its lock is like any other, and Redis knows it by its value.
type linger struct {
	key, value string
	seq        uint64        // the number of the lock whose value the key has
	ttl        time.Duration // the TTL of all its holders
	token      int64         // the last token given out
	first      int64         // the first token drawn
	last       int64         // the last token drawn
	until      time.Time     // when the linger ends
	validUntil time.Time     // when the lease ends
	timer      *time.Timer   // runs lingers.end
	holder     *ticket       // the latest holder; nil while the key waits for the next
	wanted     bool          // another manager waits for the key
}

// lingers has all lingering keys of a manager. It is guarded by the manager's mutex. Its entry points are:
//   - appendCommand and begin, for the release that asks Redis to keep a key;
//   - take, keep and forgetHolder, as a local caller gets a lingering key and leaves it, and isHeldBy in between;
//   - cutShort, onBroken and releaseAll, which end lingers early.
type lingers struct {
	be *Backend

	idle      map[string]*linger  // the lingers without a holder, by key
	byHolder  map[*ticket]*linger // the lingers with a holder, by holder
	unexpired map[string]*linger  // all lingers whose timer is still running, by key
	tokens    int                 // how many tokens to draw for the next linger

	subscribedAt time.Time // when a linger last made sure that the manager is subscribed to notices
}

const (
	// brokenGrace is how long a caller that has broken a lingering lock has to hand the key on or take it.
	brokenGrace = 100 * time.Millisecond

	// lingerSubscribeInterval bounds how often lingers open a connection for notices, which the server may refuse each time.
	lingerSubscribeInterval = 3 * time.Second

	// These bound how many tokens are drawn at a time; the number grows when they are used up. Unused tokens are wasted
	// and push the fence ahead of the clock, from which it restarts if it is lost.
	minLingerTokens = 16
	maxLingerTokens = 4096
)

func newLingers(be *Backend) lingers {
	return lingers{be: be, idle: make(map[string]*linger), byHolder: make(map[*ticket]*linger), unexpired: make(map[string]*linger)}
}

// appendCommand appends the call that asks Redis to keep the key of a released lock.
func (ls *lingers) appendCommand(o *op, args []any, loaded *protocol.Loaded) []any {
	t, ln := o.ticket, o.ticket.line
	o.tokens = int16(min(max(ls.tokens, minLingerTokens), maxLingerTokens))
	return protocol.Linger{Keys: ln.scriptKeys(), Value: t.valueArg, TTL: t.ttlArg(), Tokens: int(o.tokens)}.Append(args, loaded)
}

// begin handles the reply of linger.lua. It reports whether the lock had the key until now, and whether the key
// lingers. A key that does not linger must be released.
func (ls *lingers) begin(o *op, now time.Time) (released, stays bool, err error) {
	t := o.ticket
	r, err := protocol.DecodeLinger(o.Cmd.Val())
	first, until := r.Last-int64(o.tokens)+1, o.Sent.Add(t.Options.LingerFor())
	switch {
	case err != nil, !r.Held:
		return false, false, err
	case r.Last == 0, t.currentLine() != nil: // somebody waits, in this manager or another
		return true, false, nil
	case !now.Before(until): // the round trip is too long
		ls.tokens = int(o.tokens) / 2
		return true, false, nil
	case !t.mayLinger(), !t.IsUnlockWaiting(), first <= t.Token: // a break would go unnoticed, or may have been missed
		return true, false, nil
	}
	t.PassValueOn()
	s := &linger{
		key: t.Key, value: t.Value, seq: t.Seq, ttl: t.TTL, token: first - 1, first: first, last: r.Last,
		until: until, validUntil: o.Sent.Add(t.TTL - ls.be.table.Drift(t.TTL)),
	}
	s.timer = ls.be.Mu.After(until.Sub(now), func() { ls.end(s) })
	ls.idle[s.key], ls.unexpired[s.key] = s, s
	if now.Sub(ls.subscribedAt) >= lingerSubscribeInterval {
		ls.subscribedAt = now
		ls.be.notifier.SubscribeToNotices()
	}
	return true, true, nil
}

// take gives a lingering key to a new lock at once, and reports whether it did. If the lock may not have the
// key, the key is released before anything is sent for the lock.
func (ls *lingers) take(t *ticket) bool {
	s := ls.idle[t.Key]
	if s == nil {
		return false
	}
	now := time.Now() // the call may have begun long ago
	mayInherit := t.mayLinger() && !t.IsPart() && t.TTL == s.ttl
	if !mayInherit || !s.isUsable(now) {
		ls.release(s)
		return false
	}
	delete(ls.idle, t.Key)
	s.token++
	ls.byHolder[t], s.holder = s, t
	t.Inherit(s.seq, s.value)
	t.valueArg = s.value
	ls.be.hold(t, s.token, s.validUntil, now)
	return true
}

// isUsable reports whether the lingering key may go to another local caller: time and tokens are left.
func (s *linger) isUsable(now time.Time) bool { return now.Before(s.until) && s.token < s.last }

// keep forgets a held lock that got its key in memory, and keeps the key for the next caller. It reports
// whether that was possible; otherwise the key must be released.
func (ls *lingers) keep(t *ticket) bool {
	s := ls.byHolder[t]
	switch {
	case s == nil:
		return false
	case !s.isUsable(time.Now()), !t.mayLinger(), t.currentLine() != nil:
		ls.adjustTokens(s)
		return false
	}
	t.PassValueOn()
	ls.be.forget(t)
	s.holder, s.validUntil = nil, t.ValidUntil
	ls.idle[s.key] = s
	return true
}

// isHeldBy reports whether the ticket got its key from a linger.
func (ls *lingers) isHeldBy(t *ticket) bool { return ls.byHolder[t] != nil }

// forgetHolder is called for each ticket that is gone.
func (ls *lingers) forgetHolder(t *ticket) { delete(ls.byHolder, t) }

// onBroken hands over the key that lingered without a holder under an owner value, if there is one.
func (ls *lingers) onBroken(value string) {
	for _, s := range ls.idle {
		if s.value == value {
			ls.forget(s)
			ls.be.minHolds.handOverAfter(ls.be.orphan(lock.Orphan{Key: s.key, Value: protocol.BrokenValue(s.value)}), brokenGrace)
			return
		}
	}
}

// releaseAll releases the lingering keys that have no holder.
func (ls *lingers) releaseAll() {
	for _, s := range ls.idle {
		ls.release(s)
	}
}

// cutShort ends the linger of a key for which another manager waits. If the notice is lost, a timer ends it.
func (ls *lingers) cutShort(key string) {
	if s := ls.unexpired[key]; s != nil {
		s.until, s.wanted = time.Time{}, true
		ls.end(s)
	}
}

// end releases a key whose linger is over. If the key has a holder, the release is left to that holder, whose
// lock Redis has not confirmed yet.
func (ls *lingers) end(s *linger) {
	ls.stopTimer(s)
	if ls.idle[s.key] == s {
		ls.release(s)
	} else if s.holder != nil && s.holder.State() == lock.Held {
		ls.be.notifier.CheckLater(s.holder.Lease)
	}
}

func (ls *lingers) stopTimer(x *linger) {
	x.timer.Stop()
	if ls.unexpired[x.key] == x {
		delete(ls.unexpired, x.key)
	}
}

// release releases a lingering key that has no holder.
func (ls *lingers) release(s *linger) {
	ls.forget(s)
	x := ls.be.orphan(lock.Orphan{Key: s.key, Value: s.value, TTL: s.ttl})
	o := &op{kind: opRelease, ticket: x, endsLinger: true}
	if !s.wanted {
		o.release = releaseFree
	}
	ls.be.submit(o)
}

// forget forgets a lingering key that has no holder.
func (ls *lingers) forget(s *linger) {
	delete(ls.idle, s.key)
	ls.stopTimer(s)
	ls.adjustTokens(s)
}

// adjustTokens adjusts the number of tokens to draw, based on how many a finished linger has used.
func (ls *lingers) adjustTokens(x *linger) {
	drawn := int(x.last - x.first + 1)
	if used := int(x.token - x.first + 1); used == drawn {
		ls.tokens = 2 * drawn
	} else if used < drawn/4 {
		ls.tokens = drawn / 2
	}
}
