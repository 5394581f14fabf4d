package simulation

import (
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
)

// This file has the mixes in which one server or a cluster forgets, and all managers have a restart guard.

// playGuardedMix carries out the guarded mix of a seed and returns its story.
func playGuardedMix(t *testing.T, seed uint64) *story { return (&mix{forgets: true}).tellOf(t, seed) }

// maxTTL is the longest lease of a mix.
func (m *mix) maxTTL() time.Duration { return 2 * m.scale }

// warmUp locks each key once, which waits out its first use.
func (m *mix) warmUp() {
	var all sync.WaitGroup
	for _, key := range slices.Compact(slices.Sorted(slices.Values(m.keys))) {
		a := m.newActor("first-of-"+key, m.services[0], m.random)
		all.Go(func() { a.briefly(key, false) })
	}
	all.Wait()
	time.Sleep(m.mayHoldBack())
}

// forgettings are the blows that may lose writes.
var forgettings = []blow{(*mix).flush, (*mix).restart, (*mix).restore, (*mix).failOver}

// restore has a master die, and come back with the data of a moment before.
func (m *mix) restore(r *rand.Rand) {
	s := m.masters[m.someMaster(r)]
	if s.down || s.alone || m.migrates() {
		return
	}
	snapshot, age, d := s.store.snapshot(), m.while(r), outage+upTo(r, m.pace)
	m.story.add("FAULT server %d takes a snapshot, dies after %v, and loads it %v later", s.number, age, d)
	s.alone = true
	m.forgetful(age + d)
	m.after(age, func() { m.takeDown(s) })
	m.after(age+d, func() {
		s.alone = false
		m.startAgain(s)
		m.replaceData(s, snapshot)
	})
}

// snapshot returns a copy of the data.
func (s *store) snapshot() map[string]*entry {
	copied := make(map[string]*entry)
	for key, e := range s.entries {
		copied[key] = &entry{text: e.text, scores: maps.Clone(e.scores), fields: maps.Clone(e.fields), expires: e.expires}
	}
	return copied
}

// mayHoldBack is for how long after the first check of a new history the guard may keep a caller waiting.
func (m *mix) mayHoldBack() time.Duration { return m.maxTTL() + 2*time.Second }

// marked notes that a marker was written, with which a wait begins.
func (m *mix) marked(marker string) {
	slot := m.markerSlot(marker)
	m.markings[slot] = append(m.markings[slot], m.now())
	m.troubles = append(m.troubles, trouble{kind: refusing, from: m.now(), until: m.now() + m.mayHoldBack(), ofLoss: true})
}

// markerSlot returns which marker stands for a key.
func (m *mix) markerSlot(key string) int {
	if m.cluster == nil {
		return 0
	}
	return slotOf(key)
}

func isMarker(key string) bool { return strings.HasPrefix(key, protocol.HistoryKey) }

// checkHeldBack checks that a caller whose key Redis has granted is told when the wait is over, and has a full lease
// then. Lost writes are no excuse.
func (m *mix) checkHeldBack(c *claim) {
	if !m.forgets || c.lock == nil || c.aside || len(c.keys) > 1 {
		return
	}
	last := func(times []time.Duration) time.Duration {
		i, _ := slices.BinarySearch(times, c.answered+1)
		return slices.Max(append([]time.Duration{-never}, times[:i]...))
	}
	granted, marked := max(c.called, last(m.grants[c.values[0]])), last(m.markings[m.markerSlot(c.keys[0])])
	if len(m.grants[c.values[0]]) == 0 || m.brokenDuring(c) ||
		slices.ContainsFunc(m.troubles, func(t trouble) bool { return !t.ofLoss && t.from <= c.answered && t.until >= granted }) {
		return
	}
	if due := max(granted+2*time.Second, marked+m.mayHoldBack()); c.answered > due {
		m.story.violation("held back: %s has had its key since %s, the wait began at %s, and it is told at %s",
			c, seconds(granted), seconds(marked), seconds(c.answered))
	}
	if waited := granted+prompt < marked+m.maxTTL(); waited && c.lease < c.ttl*9/10-prompt/2 {
		m.story.violation("held back: %s gets only %v of its lease", c, c.lease)
	}
}

// protectedUntil returns the end of a holding. The guard keeps others out until the ValidUntil of a forgotten holder,
// even if that has been told. One that lets go of a key that it still has is not protected.
func (m *mix) protectedUntil(t *holding) time.Duration {
	forgotten := t.loss != nil && !errors.Is(t.loss, redislock.ErrBroken) && len(t.keys) == 1 && t.until == t.over &&
		t.over < min(t.expires-10*time.Millisecond, t.service.closed) && m.mayHaveForgotten(t)
	if m.forgets && forgotten {
		return t.expires
	}
	return t.until
}

// mayHaveForgotten reports whether the server that had a holder's key has lost writes within maxTTL before the
// holder's ValidUntil. No lease that an earlier loss took lasts that long.
func (m *mix) mayHaveForgotten(t *holding) bool {
	from := max(t.called, t.expires-m.maxTTL())
	return slices.ContainsFunc(m.losses, func(l loss) bool { return l.at >= from && l.at <= t.over && l.had[t.key] != nil })
}
