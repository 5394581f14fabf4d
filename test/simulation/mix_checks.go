package simulation

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
)

// prompt is how long anything may take that is promised within a few round trips.
const prompt = 250 * time.Millisecond

// check judges the history. The name of a check begins each of its violations.
func (m *mix) check() {
	for i, t := range m.holdings { // by their beginning
		m.checkAgainstEarlier(t, m.holdings[:i])
	}
	for _, c := range m.claims {
		m.checkAnswer(c)
		m.checkLoss(c)
		m.checkOrder(c)
		m.checkHeldBack(c)
		m.checkTurnedAway(c)
	}
	for _, b := range m.breaks {
		m.checkTold(b)
		m.checkSteal(b)
	}
	for _, h := range m.handles {
		m.checkHandle(h)
	}
	for _, s := range m.shutdowns {
		m.checkShutdown(s)
	}
	for _, l := range m.lapses {
		m.checkLapse(l)
	}
	for _, f := range m.later {
		f()
	}
}

// names reports whether a breaking is certainly aimed at a claim.
func (b *breaking) names(c *claim) bool {
	return c == b.owner || slices.Contains(c.keys, b.key) && slices.ContainsFunc(c.values, func(v string) bool { return ownvalue.ID(v) == b.id })
}

// mayName reports whether it may be.
func (b *breaking) mayName(c *claim) bool {
	return b.names(c) || b.owner == nil && c.vague && slices.Contains(c.keys, b.key) && b.answered >= c.called
}

// robbed returns from when the key of a claim may be another's without a fault of the library.
func (m *mix) robbed(c *claim) time.Duration {
	from := c.given
	for _, b := range m.breaks {
		if b.mayName(c) {
			from = min(from, b.called+b.grace)
		}
	}
	for _, l := range m.losses {
		if !l.guarded && l.at >= c.called-c.linger {
			from = min(from, l.at)
		}
	}
	return from
}

// checkAgainstEarlier checks exclusion, minimum holds, permits and tokens as a holding begins.
func (m *mix) checkAgainstEarlier(t *holding, earlier []*holding) {
	sound, weight := m.robbed(t.claim) > t.from, t.weight
	for _, e := range earlier {
		if e.key != t.key {
			continue
		}
		both := sound && m.robbed(e.claim) > t.from
		conflict := e.mode != t.mode || e.mode == redislock.Exclusive
		until := m.protectedUntil(e)
		switch {
		case !both || e.claim == t.claim:
		case until > t.from && conflict:
			m.story.violation("exclusion: %s gets %s (%v) at %s, while %s holds it (%v)", t, t.key, t.mode, seconds(t.from), e, e.mode)
		case until > t.from:
			weight += e.weight
		case t.from < e.called+e.minHold && m.robbed(e.claim) == never:
			m.story.violation("minimum hold: %s gets %s at %s, within the %v of %s", t, t.key, seconds(t.from), e.minHold, e)
		}

		// A caller that was robbed may learn late of its grant. Then only the calls that follow each other have an order.
		ordered := e.from < t.asked-t.linger || sound && m.robbed(e.claim) > e.from && !m.lostWrites(t.asked-t.linger, t.from)
		if ordered && conflict && t.token != 0 && t.token <= e.token {
			m.story.violation("tokens: %s gets %s (%v) at %s with %d, after %s (%v) with %d", t, t.key, t.mode, seconds(t.from), t.token, e, e.mode, e.token)
		}
	}
	if most := m.highestLimit(t.asked, t.from); t.mode == redislock.Permits && sound && weight > most {
		m.story.violation("permits: with %s, %d of %d are taken at %s", t, weight, most, seconds(t.from))
	}
}

// highestLimit returns the highest number of permits that the semaphore had in a time.
func (m *mix) highestLimit(from, until time.Duration) int64 {
	most := int64(poolSize)
	for _, h := range m.limitsHeld {
		limit := h.limit
		if limit == 0 {
			limit = poolSize
		}
		if h.from <= from {
			most = limit
		} else if h.from <= until {
			most = max(most, limit)
		}
	}
	return most
}

// brokenDuring reports whether somebody has tried to take one of a claim's keys away while it waited.
func (m *mix) brokenDuring(c *claim) bool {
	return slices.ContainsFunc(m.breaks, func(b *breaking) bool {
		return b.thief != c && slices.Contains(c.keys, b.key) && b.called <= c.answered && b.answered >= c.called
	})
}

// metLeftovers reports whether a lost lock with a chosen value may still have had one of a claim's keys on some nodes. Such a
// lock releases nothing (G8).
func (m *mix) metLeftovers(c *claim) bool {
	return slices.ContainsFunc(m.claims, func(x *claim) bool {
		shares := slices.ContainsFunc(x.keys, func(key string) bool { return slices.Contains(c.keys, key) })
		until := x.over + x.ttl
		if !x.renews && !x.extends { // so no node has a longer lease than its holder knew of
			until = min(until, x.expires+x.ttl/40+prompt)
		}
		return shares && x.chosen && errors.Is(x.loss, redislock.ErrLost) && x.over <= c.answered && c.called < until
	})
}

// checkAnswer checks that a call has failed only for a reason, and has not waited for a free key.
func (m *mix) checkAnswer(c *claim) {
	is := func(target error) bool { return errors.Is(c.err, target) }
	explained := true
	switch {
	case c.err == nil, isOfContext(c.err), is(redislock.ErrQueueFull), is(redislock.ErrNotHeld), is(redislock.ErrReleased):
	case is(redislock.ErrInvalidArgument), is(redislock.ErrReentrant):
		explained = false
	case is(redislock.ErrDeadlock):
		explained = c.nested
	case is(redislock.ErrClosed):
		explained = c.service.stopped <= c.answered
	case is(redislock.ErrLimit):
		explained = len(m.limitCalls) > 0
	case is(redislock.ErrLost) && c.late && !c.renews:
	case is(redislock.ErrLost) && c.late && c.service.closed <= c.answered: // which has ended its renewals
	case is(redislock.ErrNotAcquired) && c.tries, (is(redislock.ErrNotAcquired) || is(redislock.ErrLost)) && m.brokenDuring(c):
	case c.tries && strings.Contains(c.err.Error(), "nobody has won the vote") && m.metLeftovers(c):
	default:
		explained = !m.calm(c.called, c.answered)
	}
	if !explained {
		m.story.violation("answer: %s fails for no reason: %v", c, c.err)
	}
	for _, v := range m.vacancies {
		from := max(v.from, c.called)
		if until := min(v.until, c.answered); !c.late && len(c.keys) == 1 && v.key == c.keys[0] && m.afterCalm(from, 2*time.Second) < until {
			m.story.violation("idle: %s waits from %s to %s although %s is free", c, seconds(from), seconds(until), v.key)
		}
	}
}

// checkOrder checks that a call has not overtaken one that had long been waiting. A newcomer may do so when a lease
// ends without a release, and a quorum and polling managers have no line.
func (m *mix) checkOrder(c *claim) {
	if c.lock == nil || c.aside || len(c.keys) > 1 || m.topology == inQuorum || m.polled {
		return
	}
	for _, w := range m.claims {
		if w.aside || !slices.Equal(w.keys, c.keys) || w.called+prompt > c.called || w.answered < c.answered+prompt {
			continue
		}
		lapsed := slices.ContainsFunc(m.lapses, func(l lapse) bool { return l.key == c.keys[0] && l.at > w.called && l.at <= c.answered })
		if !lapsed && m.calm(w.called, c.answered+prompt) {
			m.story.violation("order: %s gets %s at %s, ahead of %s", c, c.keys[0], seconds(c.answered), w)
		}
	}
}

// checkUncontended checks that nobody has waited for long while a holder's Contended stayed open.
func (m *mix) checkUncontended(c *claim, from, until time.Duration) {
	for _, w := range m.claims {
		if w.aside || len(w.keys) > 1 || !slices.Contains(c.keys, w.keys[0]) || m.brokenOn(w.keys[0]) || c.chosen || c.service.deaf {
			continue
		}
		began := max(from, w.called)
		if by := began + 2*time.Second; by < min(until, w.answered, c.over, c.given, c.service.closed) && m.calm(min(c.called, w.called), by) {
			m.story.violation("contended: %s has not heard by %s that %s waits", c, seconds(by), w)
		}
	}
}

// checkLoss checks that a lock was lost only for a reason.
func (m *mix) checkLoss(c *claim) {
	if c.loss == nil || m.robbed(c) <= c.over || m.lostWrites(c.called, c.over) {
		return
	}
	if slices.ContainsFunc(m.breaks, func(b *breaking) bool { return b.mayName(c) }) {
		return // within its grace
	}
	early := c.over < c.expires-c.margin-max(10*time.Millisecond, c.ttl/40)
	if early || c.renews && m.calm(c.called, c.over) && c.over < c.service.closed {
		m.story.violation("loss: %s is lost at %s for no reason: %v", c, seconds(c.over), c.loss)
	}
	m.checkFullLease(c)
}

// checkFullLease checks that a waiter's lock has not expired well within its TTL, however late it learned of its turn. The
// pause that made it late is no excuse, if it is over and has left time for a request. As the manual says, a late turn is
// not made up for in a quorum or with WithReplicas.
func (m *mix) checkFullLease(c *claim) {
	hadTime := c.lease-c.margin > prompt && c.over < c.service.closed
	promised := c.waited && !c.late && m.topology != inQuorum && !c.service.replicas
	if !promised || !hadTime || slices.ContainsFunc(m.troubles, func(t trouble) bool {
		return !t.ofPause && t.from <= c.over && t.until > c.answered+prompt/10
	}) {
		return
	}
	if lasted := c.expires - c.answered; lasted < c.ttl-max(c.ttl/10, time.Second) {
		m.story.violation("lease: %s has waited for its turn, and its lock lasts only %v of %v", c, lasted, c.ttl)
	}
}

// checkTold checks that whoever has lost a lock by Break, WithSteal or ReleaseValue learns of it, whatever the caller is
// told or does next.
func (m *mix) checkTold(b *breaking) {
	if m.lostWrites(b.called, never) {
		return
	}
	for _, c := range m.claims {
		if c.lock == nil || !b.names(c) || c.service.deaf {
			continue
		}
		if slices.ContainsFunc(m.grants[c.values[0]], func(at time.Duration) bool { return at > b.called && at <= c.answered }) {
			continue // it has heard of neither the grant nor its end, and was served again
		}
		taken := m.takenAt(b, c)
		if by := m.afterCalm(max(taken, c.answered), prompt); taken != never && c.over > by && by < c.service.closed {
			m.story.violation("told: %s was broken by %s, and believes in its lock until %s", c, seconds(taken), seconds(c.over))
		}
	}
}

// takenAt returns by when a breaking has taken the lock of a claim, or never. If its caller does not know, the servers do.
func (m *mix) takenAt(b *breaking, c *claim) time.Duration {
	if b.err == nil && b.answered != never {
		return b.answered
	}
	needed := 1
	if m.topology == inQuorum {
		needed = len(m.masters)/2 + 1
	}
	for _, at := range m.removals[c.values[0]] {
		if at < b.called || c.vague || c.given != never { // a conversion and Resume replace the value too
			continue
		}
		if needed--; needed == 0 {
			return at
		}
	}
	return never
}

// checkSteal checks that a thief who has ended a holder's work is the next to hold the key.
func (m *mix) checkSteal(b *breaking) {
	thief := b.thief
	if thief == nil || !m.calm(b.called, b.answered) || m.brokenDuring(thief) || thief.service.stopped <= b.answered {
		return
	}
	if slices.ContainsFunc(m.breaks, func(o *breaking) bool { return o != b && o.id == b.id }) {
		return
	}
	i := slices.IndexFunc(m.holdings, func(t *holding) bool {
		return t.key == b.key && t.mode == redislock.Exclusive && b.names(t.claim) && !t.vague && errors.Is(t.loss, redislock.ErrBroken)
	})
	// A thief may reach its own time limit while the steal is in flight.
	if i < 0 || isOfContext(thief.err) || thief.err != nil && strings.Contains(thief.err.Error(), "its turn did not come within") {
		return
	}
	victim := m.holdings[i]
	if thief.err != nil {
		m.story.violation("steal: %s has broken the lock of %s, and fails: %v", thief, victim, thief.err)
	}
	for _, t := range m.holdings[i+1:] {
		if t.key == b.key && t.claim != thief && m.robbed(t.claim) > t.from && t.from < thief.answered {
			m.story.violation("steal: %s has broken the lock of %s, and %s is served first", thief, victim, t)
		}
	}
}

// checkHandle checks that a handle works once: no more, and no less.
func (m *mix) checkHandle(h *handle) {
	var worked []*claim
	last, open := time.Duration(0), false
	for _, c := range h.resumes {
		switch {
		case c.err == nil:
			worked = append(worked, c)
		case errors.Is(c.err, redislock.ErrNotHeld):
			last = max(last, c.answered)
		case !errors.Is(c.err, redislock.ErrClosed) || c.service.closed <= c.answered:
			open = true // it may have taken the lock over, and released it
		}
	}
	if len(worked) > 1 && (!m.lostWrites(h.of.called, never) || m.forgets && h.detached) {
		m.story.violation("handle: that of %s works for each of %v", h.of, worked)
	}
	if len(worked) == 0 && h.detached && !open && last != 0 && last < h.expires && m.calm(h.of.called, last+prompt) && !m.brokenOn(h.of.keys[0]) {
		m.story.violation("handle: that of %s is refused within its lease, and works for nobody", h.of)
	}
}

func (m *mix) brokenOn(key string) bool {
	return slices.ContainsFunc(m.breaks, func(b *breaking) bool { return b.key == key })
}

// checkShutdown checks that Shutdown has waited for all holders. checkLapse finds what it leaves behind.
func (m *mix) checkShutdown(s shutdown) {
	for _, c := range m.claims {
		if c.service == s.service && c.lock != nil && c.over > s.at {
			m.story.violation("shutdown: that of %s succeeds at %s, while %s is held", s.service, seconds(s.at), c)
		}
	}
}

// checkLapse checks that a key has expired only if its holder has not released it. Refusals are no excuse: they end
// soon, and the library waits them out.
func (m *mix) checkLapse(l lapse) {
	shared := strings.HasPrefix(l.value, "S.") || strings.HasPrefix(l.value, "P.")
	if _, _, own := ownvalue.Parse(l.value); !own && !shared || !m.spared(disturbed, l.set, l.at) {
		return // it rests, was broken or has a chosen value; or a request may have come too late
	}
	if slices.ContainsFunc(m.services, func(s *service) bool {
		return s.closed <= l.at && !m.calm(s.closed-2*time.Second, s.closed+2*time.Second)
	}) {
		return // Close does not wait for a refusal to end
	}
	// The cleanup of a wait that has failed may have met trouble, and not have been sent again yet.
	mayBeGivenBack := func(called, answered time.Duration) bool {
		return m.afterCalm(answered, prompt) > l.at && !m.calm(called, l.at)
	}
	wasHeld := slices.ContainsFunc(m.claims, func(c *claim) bool { return slices.Contains(c.values, l.value) })
	if l.key == m.prefix+bossKey && !wasHeld &&
		slices.ContainsFunc(m.campaigns, func(c campaign) bool { return mayBeGivenBack(c.called, c.answered) }) {
		return
	}
	for _, c := range m.claims {
		switch {
		case !slices.Contains(c.keys, l.key):
		case c.lock == nil && (mayBeGivenBack(c.called, c.answered) || c.late && errors.Is(c.err, redislock.ErrLost)):
			return
		case c.lock == nil || !shared && !c.vague && !slices.Contains(c.values, l.value):
		case c.kept && (shared || l.set <= c.over), m.afterCalm(c.over, prompt) > l.at:
			return
		}
	}
	if !shared || !m.brokenOn(l.key) {
		m.story.violation("left behind: %s has had %s, which nobody holds, from %s until it expires at %s", l.key, l.value, seconds(l.set), seconds(l.at))
	}
}
