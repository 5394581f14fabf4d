package simulation

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"
)

// A blow is a fault of a mix. It notes for how long it lifts which promises: see trouble.
type blow func(m *mix, r *rand.Rand)

var blows = map[topology][]blow{
	oneServer: {(*mix).pause, (*mix).freeze, (*mix).cut, (*mix).refuse, (*mix).restart, (*mix).leave, (*mix).leave, (*mix).failOver, (*mix).failOver, (*mix).flush},
	inCluster: {(*mix).pause, (*mix).freeze, (*mix).cut, (*mix).refuse, (*mix).moveSlot, (*mix).moveSlot, (*mix).leave, (*mix).leave, (*mix).failOver, (*mix).failOver, (*mix).flush},
	inQuorum:  {(*mix).pause, (*mix).cut, (*mix).refuse, (*mix).restart, (*mix).restart, (*mix).leave},
}

// recovery is how long the library may take to get over a fault of the network: a read and a ping time out, and it
// pauses between attempts. A connection to a former master may be noticed only by the probe that comes every 10 s.
const recovery = 15 * time.Second

// plan draws the weather and the faults. Each fault follows one of the acts, so that it strikes where much happens.
func (m *mix) plan(acts int) {
	r, w := m.random, calm
	w.delay = pick(r, 200*time.Microsecond, 200*time.Microsecond, 2*time.Millisecond)
	w.trickle = pick(r, 0, 0.5)
	switch r.IntN(6) {
	case 0, 1: // connections overtake each other, which breaks no promise
		w.spike, w.longest = 0.2, min(m.scale/50, 30*time.Millisecond, 5*m.pace)
	case 2, 3:
		some := func() float64 { return pick(r, 0, 0.01, 0.04, 0.1) * r.Float64() }
		w.longest, w.keepalive = pick(r, 100*time.Millisecond, min(m.scale, 6*time.Second)), upTo(r, 2*m.scale)
		w.spike, w.cut, w.hole, w.stall, w.refused = some(), some(), some(), some(), some()
		m.troubled(disturbed, m.troubleLasts()+w.longest+recovery)
	}
	m.net.weather = w
	m.story.add("weather %+v", w)
	add := func(b blow) {
		own, after := rand.New(rand.NewPCG(r.Uint64(), r.Uint64())), r.IntN(acts)
		m.planned[after] = append(m.planned[after], func() {
			m.after(time.Duration(own.Int64N(int64(m.pace))), func() {
				if !m.healed {
					b(m, own)
				}
			})
		})
	}
	few := []blow{pick(r, blows[m.topology]...), pick(r, blows[m.topology]...)}
	for range pick(r, 0, 0, 1, 1, 2, 4, 8) {
		add(pick(r, few...))
	}
	if m.forgets {
		for range 1 + r.IntN(4) {
			add(pick(r, forgettings...))
		}
	}
	if m.topology == inCluster && r.IntN(3) == 0 { // it is being rebalanced
		for range acts / 2 {
			add((*mix).moveSlot)
		}
	}
}

// heal ends the bad weather and resets silent connections. Other faults end by themselves.
func (m *mix) heal() {
	m.story.add("HEALED")
	m.healed, m.net.weather = true, calm
	close(m.net.calmed)
	for _, c := range m.net.conns {
		if !c.process.gone && (c.upDead || c.downDead) {
			c.cut()
			c.end(errReset)
			m.troubled(disturbed, recovery)
		}
	}
}

func (m *mix) after(d time.Duration, f func()) { m.net.at(m.now()+d, f) }

// while draws how long a fault lasts.
func (m *mix) while(r *rand.Rand) time.Duration { return upTo(r, pick(r, 3*m.pace, m.scale)) }

// someMaster returns the index of a master that has a key in use.
func (m *mix) someMaster(r *rand.Rand) int {
	if m.cluster != nil {
		return m.cluster.indexOf(slotOf(m.prefix + pick(r, m.keys...)))
	}
	return r.IntN(len(m.masters))
}

func (m *mix) pause(r *rand.Rand) { m.pauseFor(pick(r, m.services...), 2*m.while(r)) }

// freeze pauses the service that has the most waiters, for long enough to miss a lease and a challenge.
func (m *mix) freeze(r *rand.Rand) {
	waiters := make(map[*service]int)
	for _, c := range m.claims {
		if c.answered == never {
			waiters[c.service]++
		}
	}
	busiest := slices.MaxFunc(m.services, func(a, b *service) int { return waiters[a] - waiters[b] })
	m.pauseFor(busiest, m.scale+2*time.Second+m.while(r))
}

// pauseFor imitates a stopped process: it sends and receives nothing, and its actors begin nothing. Its timers go on.
func (m *mix) pauseFor(s *service, d time.Duration) {
	m.story.add("FAULT %s is paused for %v", s, d)
	s.paused = max(s.paused, m.now()+d)
	if s.paused-m.now() > 200*time.Millisecond { // something may time out
		m.troubles = append(m.troubles, trouble{kind: disturbed, from: m.now(), until: m.now() + d + recovery, ofPause: true})
	}
	m.troubled(slowed, d+10*time.Millisecond)
}

// delay holds up the next requests of a service. Messages still reach it.
func (m *mix) delay(s *service, d time.Duration) {
	m.story.add("FAULT the requests of %s are held up for %v", s, d)
	for _, c := range m.net.conns {
		if c.process == s.process && len(c.subs) == 0 {
			c.lastUp = max(c.lastUp, m.now()+d)
		}
	}
	m.troubled(slowed, d+10*time.Millisecond)
}

// silence lets the connection go silent that a service has last used for a request.
func (m *mix) silence(s *service) {
	var last *conn
	for _, c := range m.net.conns {
		if c.process == s.process && len(c.subs) == 0 && !c.gone && (last == nil || c.lastUp > last.lastUp) {
			last = c
		}
	}
	if last != nil {
		m.story.add("FAULT %v goes silent", last)
		last.upDead, last.downDead = true, true
		m.troubled(disturbed, m.troubleLasts()+recovery)
	}
}

// cut ends some connections of a service, or lets them go silent.
func (m *mix) cut(r *rand.Rand) {
	s, silent := pick(r, m.services...), r.IntN(3) == 0
	m.story.add("FAULT connections of %s end, silently: %t", s, silent)
	for _, c := range m.net.conns {
		switch {
		case c.process != s.process || r.IntN(4) == 0:
		case silent:
			c.upDead, c.downDead = true, true
		default:
			c.cut()
		}
	}
	if m.troubled(disturbed, recovery); silent {
		m.troubled(disturbed, m.troubleLasts()+recovery)
	}
}

// refuse has a master load its data, or run out of memory.
func (m *mix) refuse(r *rand.Rand) {
	s, d := m.masters[m.someMaster(r)], min(m.while(r), time.Second)
	if r.IntN(2) == 0 {
		s.refusing = "LOADING Redis is loading the dataset in memory"
	} else {
		s.full = true
	}
	m.story.add("FAULT server %d is full (%t) or loads, for %v", s.number, s.full, d)
	m.after(d, func() { s.refusing, s.full = "", false })
	m.troubled(refusing, d+2*time.Second)
}

// leave ends a service: mostly by Shutdown, which often meets a server that refuses for a moment.
func (m *mix) leave(r *rand.Rand) {
	s := pick(r, m.services...)
	if s.stopped != never || s.gone {
		return
	}
	within := pick(r, 0, m.while(r), time.Hour, time.Hour, time.Hour, never)
	if within == never {
		s.vanish(pick(r, 0, m.while(r)))
		m.troubled(disturbed, never)
		return
	}
	s.stopped = m.now()
	go m.stop(s, within)
	if r.IntN(3) == 0 {
		m.refuse(r)
	}
}

// takeDown ends the connections to a server, and refuses new ones.
func (m *mix) takeDown(s *server) {
	s.down = true
	for _, c := range m.net.conns {
		if c.server == s {
			c.cut()
		}
	}
}

// restart takes a server away for a while. It comes back with its data, or without.
func (m *mix) restart(r *rand.Rand) {
	s, d, empty := m.masters[m.someMaster(r)], outage+m.while(r), r.IntN(2) == 0
	if s.down || s.alone || m.migrates() {
		return
	}
	m.story.add("FAULT server %d is down for %v, loses its data: %t", s.number, d, empty)
	m.takeDown(s)
	m.forgetful(d)
	m.after(d, func() {
		if m.startAgain(s); empty {
			m.replaceData(s, nil)
		}
	})
}

func (m *mix) startAgain(s *server) {
	s.down, s.started = false, m.now()
	s.beginHistory()
	clear(s.scripts)
}

// forgetful notes the trouble with a server that may have lost writes when d has passed. It lasts for the longest lease.
func (m *mix) forgetful(d time.Duration) {
	m.troubles = append(m.troubles, trouble{kind: disturbed, from: m.now(), until: m.now() + d + m.maxTTL() + recovery, ofLoss: true})
}

func (m *mix) migrates() bool { return m.cluster != nil && len(m.cluster.moving) > 0 }

// outage is how long a server that loses writes is away at least. Tokens rise only if that is more than 10 ms.
const outage = 30 * time.Millisecond

func (m *mix) flush(r *rand.Rand) {
	if s := m.masters[m.someMaster(r)]; !s.down && !s.alone && !m.migrates() {
		m.story.add("FAULT FLUSHALL at server %d", s.number)
		m.replaceData(s, nil)
		m.forgetful(0)
	}
}

// replaceData loses writes.
func (m *mix) replaceData(s *server, entries map[string]*entry) {
	m.losses = append(m.losses, loss{at: m.now(), guarded: m.guarded, had: s.store.entries})
	s.store.entries = make(map[string]*entry)
	maps.Copy(s.store.entries, entries)
	for key := range entries {
		m.endVacancy(key) // a released key is back, and readers may join it and keep it without a SET
	}
	m.limit = m.storedLimit()
	m.limitsHeld = append(m.limitsHeld, limitHeld{m.now(), m.limit})
}

// failOver promotes the replica of a master. Either the master steps down and stays connected, as a replica that may
// or may not get messages; or it dies, and its last writes with it.
func (m *mix) failOver(r *rand.Rand) {
	index := m.someMaster(r)
	old := m.masters[index]
	if old.down || old.alone || m.migrates() {
		return
	}
	promote := func() *server {
		s := old.replica
		if m.cluster == nil {
			s = m.newServer(0, old.ahead) // behind the same address
		} else {
			s.follows = nil
			s.beginHistory()
			m.addReplica(s)
		}
		s.store.entries, s.events, old.store.entries = old.store.entries, old.events, nil
		old.follows, old.linked, m.masters[index] = s, m.cluster != nil || r.IntN(2) == 0, s
		m.story.add("FAULT server %d is the master in place of %d, which is linked: %t", s.number, old.number, old.linked && !old.down)
		m.troubled(disturbed, recovery)
		return s
	}
	if r.IntN(2) == 0 {
		promote()
		return
	}
	replica, lag, d := old.store.snapshot(), upTo(r, 5*m.pace), outage+upTo(r, m.pace)
	m.story.add("FAULT the replica of server %d misses the writes of %v; then the master is dead for %v", old.number, lag, d)
	old.alone = true
	m.forgetful(lag + d)
	m.after(lag, func() { m.takeDown(old) })
	m.after(lag+d, func() { m.replaceData(promote(), replica) })
}

func (m *mix) moveSlot(r *rand.Rand) { m.moveSlotOf(pick(r, m.keys...), r) }

// moveSlotOf migrates the slot of a lock, key by key.
func (m *mix) moveSlotOf(lock string, r *rand.Rand) {
	c, slot := m.cluster, slotOf(m.prefix+lock)
	if _, moves := c.moving[slot]; moves || slices.ContainsFunc(m.masters, func(s *server) bool { return s.alone || s.down }) {
		return
	}
	to := (c.indexOf(slot) + 1 + r.IntN(2)) % len(m.masters)
	if left, ok := c.departures[departure{slot, m.masters[to]}]; ok && !m.guarded && m.lostWrites(left, m.now()) {
		return // the server cannot tell that the slot was away, so readers would keep an old token: see docs/limits.md
	}
	c.moving[slot], c.departures[departure{slot, m.masters[c.indexOf(slot)]}] = to, m.now()
	m.story.add("FAULT slot %d begins to move to server %d", slot, m.masters[c.moving[slot]].number)
	longest := pick(r, 2*time.Millisecond, 10*time.Millisecond, 100*time.Millisecond)
	var step func()
	step = func() {
		m.troubled(refusing, 2*time.Second)
		keys := c.left(slot)
		for len(keys) > 0 {
			key := pick(r, keys...)
			m.story.add("%s moves", key)
			c.migrate(key)
			if keys = c.left(slot); r.IntN(3) == 0 {
				m.after(upTo(r, longest), step)
				return
			}
		}
		m.story.add("slot %d has moved", slot)
		c.finish(slot)
	}
	m.troubled(refusing, 2*time.Second)
	m.after(upTo(r, longest), step)
}
