package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// A mix is one run of the coarse scenario: a few kinds of calls, drawn from all that the library has, on one of its
// topologies. Its actors write a history, which is checked at the end. The mutex of the network guards it.
type mix struct {
	history
	random   *rand.Rand // for the plan and the faults, and under the mutex once it is made; each actor has its own
	net      *network
	story    *story
	topology topology
	masters  []*server // a cluster shares this list
	cluster  *cluster
	services []*service

	prefix  string
	flags   string        // for keyspace events, with which the servers start
	polled  bool          // some managers poll
	guarded bool          // all managers have a restart guard
	forgets bool          // it is a guarded mix: see mix_guard.go
	exposed bool          // and is judged as one, although its managers have no guard
	tardy   bool          // its only faults are those of mix_late.go
	scale   time.Duration // TTLs are about as long as this
	pace    time.Duration // most pauses and holds are shorter than this
	slow    float64       // the share of holds that last about a TTL
	acts    []act
	keys    []string // that the acts use
	limits  []int64  // for the calls of SetLimit, in turn

	memoUntil time.Duration // until when the value of Once is there

	begun   int              // how many acts have
	planned map[int][]func() // the faults, by the act that they follow
	healed  bool
	running sync.WaitGroup // all goroutines of the actors
}

type topology string

const (
	oneServer topology = "one server"
	inCluster topology = "a cluster"
	inQuorum  topology = "a quorum"
)

// playMix carries out the mix of a seed and returns its story.
func playMix(t *testing.T, seed uint64) *story { return new(mix).tellOf(t, seed) }

func (m *mix) tellOf(t *testing.T, seed uint64) *story {
	m.random, m.planned = rand.New(rand.NewPCG(seed, 2)), make(map[int][]func())
	defer func(usual time.Duration) { lock.IdleCheckInterval = usual }(lock.IdleCheckInterval)
	inBubble(t, seed, func() *story { return m.story }, func() {
		m.prepare(seed)
		m.play()
		m.end()
	})
	return m.story
}

func (m *mix) prepare(seed uint64) {
	r := m.random
	m.net = &network{start: time.Now(), calmed: make(chan struct{}), weather: calm, servers: make(map[string]*server)}
	m.story = newStory(m.net)
	m.net.story = m.story
	m.history.init(m.net)
	m.topology = pick(r, oneServer, oneServer, inCluster, inCluster, inQuorum)
	m.scale = pick(r, 400*time.Millisecond, 2*time.Second, 10*time.Second)
	m.pace = pick(r, 2*time.Millisecond, 20*time.Millisecond, 100*time.Millisecond, m.scale/2)
	if seed%3 == 0 { // managers rest in the actors' pauses, so that calls and late messages meet a manager that is just doing so
		lock.IdleCheckInterval = m.pace / 4
	}
	m.slow = pick(r, 0, 0.05, 0.3)
	m.prefix, m.flags = pick(r, "", "", "app:"), flagsFor(seed)
	m.polled = r.IntN(5) == 0
	m.guarded = m.topology == inQuorum && r.IntN(2) == 0
	if m.forgets {
		m.topology, m.guarded, m.slow = pick(r, oneServer, oneServer, inCluster), true, pick(r, 0.05, 0.3, 0.6)
	}
	for _, n := range r.Perm(9) {
		m.limits = append(m.limits, int64(n))
	}
	for len(m.acts) < 2 || r.IntN(2) == 0 {
		if a := pick(r, acts...); a.needs <= notices || m.topology != inQuorum {
			m.acts = append(m.acts, a)
			m.keys = append(m.keys, a.keys...)
		}
	}
	if len(m.keys) == 0 { // none of the acts contends for a key
		m.acts, m.keys = append(m.acts, acts[0]), acts[0].keys
	}
	if seed%4 == 2 { // not drawn, which would change the stories of TestRegressionMixes
		m.acts = append(m.acts, act{"wait late", (*actor).waitLate, nil, anyManager})
	}
	if seed%8 == 7 { // likewise
		m.acts = append(m.acts, act{"finish", (*actor).finish, nil, anyManager})
	}
	if m.tardy = seed%16 == 5 && !m.forgets; m.tardy { // likewise
		m.acts, m.scale = []act{{"share a value", (*actor).shareValue, nil, anyManager}}, 6*clientTimeout
		m.net.readTimeout = clientTimeout
	}
	m.story.add("seed %d: %v on %s, TTLs around %v, pace %v", seed, m.acts, m.topology, m.scale, m.pace)

	m.masters = make([]*server, map[topology]int{oneServer: 1, inCluster: 3, inQuorum: 3}[m.topology])
	if m.topology == inCluster {
		m.cluster = &cluster{masters: m.masters, moved: make(map[int]int), moving: make(map[int]int),
			departures: make(map[departure]time.Duration)}
		m.cluster.sweeps = m.forgets && r.IntN(25) == 0
	}
	ahead := time.Duration(m.net.start.UnixNano()) + upTo(r, 2*time.Hour) - time.Hour
	for i := range m.masters {
		m.masters[i] = m.newServer(i, ahead)
	}
	if m.cluster != nil {
		for _, s := range m.masters {
			m.addReplica(s)
		}
	}
	for i := range 2 + r.IntN(2) {
		m.services = append(m.services, m.startService(string(rune('A'+i))))
	}
}

// newServer starts a master at an address. All have the same clock.
func (m *mix) newServer(number int, ahead time.Duration) *server {
	s := &server{
		net: m.net, scripts: make(map[string]bool), number: number, cluster: m.cluster, ahead: ahead, started: -time.Hour,
		lag: rand.New(rand.NewPCG(m.random.Uint64(), 0)), events: m.flags,
	}
	s.beginHistory()
	w := &warden{mix: m, server: s}
	s.onlooker, s.store = w, &store{now: s.clock, entries: make(map[string]*entry), watch: w, notify: s.notify}
	m.net.servers[address(number)] = s
	return s
}

// addReplica gives a master of the cluster a replica, through which clients find the cluster when the masters are gone.
func (m *mix) addReplica(s *server) {
	s.replica = m.newServer(len(m.net.servers), s.ahead)
	s.replica.follows, s.replica.linked = s, true
}

// play lets the actors loose, and waits for them.
func (m *mix) play() {
	r := m.random
	if m.forgets && r.IntN(5) > 0 { // else the callers meet the wait of the first use
		m.warmUp()
	}
	var actors []*actor
	total := 0
	for _, s := range m.services {
		for i := range 1 + r.IntN(4) {
			a := m.newActor(fmt.Sprintf("%s%d", s.name, i+1), s, r)
			a.rounds = 2 + r.IntN(6)
			actors, total = append(actors, a), total+a.rounds
		}
	}
	if !m.tardy {
		m.locked(func() { m.plan(total) })
	}
	for _, a := range actors {
		m.running.Go(a.run)
	}
	finished := make(chan struct{})
	go func() { m.running.Wait(); close(finished) }()
	select {
	case <-finished:
	case <-time.After(m.troubleLasts()):
	}
	m.locked(m.heal)
	for _, s := range m.services {
		if s.gone {
			m.stop(s, 0) // so that its actors end; it reaches nobody
		}
	}
	select {
	case <-finished:
	case <-time.After(2*time.Minute + 300*m.scale):
		m.locked(func() { m.story.violation("hang: these still wait long after the healing: %v", m.busy) })
	}
}

// troubleLasts returns the time until the healing.
func (m *mix) troubleLasts() time.Duration {
	if m.forgets {
		return 10 * m.maxTTL()
	}
	return 10 * m.scale
}

// end closes everything, and checks the history and what is left.
func (m *mix) end() {
	var pause time.Duration
	m.locked(func() { pause = pick(m.random, 0, time.Second) }) // a failover that is under way draws too
	time.Sleep(pause)
	m.stop(m.services[0], 0) // perhaps amid its clean-up
	var processes []*process
	for _, s := range m.services {
		processes = append(processes, s.process)
	}
	if m.forgets { // a sweep may be under way, and a search for leftovers among its checks takes minutes
		time.Sleep(time.Minute)
	}
	m.net.awaitIdle(processes)
	for _, s := range m.services[1:] {
		m.stop(s, 0)
	}
	time.Sleep(time.Hour) // no longer, as a client dials a dead server every second
	for _, s := range m.services {
		if stats := uses(s.manager.Stats)(); stats.Waiting != 0 || stats.Held != 0 {
			m.violation("stats: %s counts %d waiters and %d holders an hour after Close", s, stats.Waiting, stats.Held)
		}
		for _, client := range s.clients {
			_ = client.Close()
		}
	}
	time.Sleep(25 * time.Hour)
	m.locked(func() {
		for _, s := range m.masters {
			for _, key := range s.store.keys() {
				if !mayStay(key, s.store.entries[key]) {
					m.story.violation("left behind: %s is in Redis after a day", key)
				}
			}
		}
		m.check()
	})
}

func (m *mix) locked(f func()) {
	m.net.mu.Lock()
	defer m.net.mu.Unlock()
	f()
}

func (m *mix) tell(format string, args ...any) { m.locked(func() { m.story.add(format, args...) }) }

func (m *mix) violation(format string, args ...any) {
	m.locked(func() { m.story.violation(format, args...) })
}

// An actor is a goroutine of a service that plays one act after the other.
type actor struct {
	*service
	mix    *mix
	name   string
	random *rand.Rand
	rounds int
	claims int
}

func (a *actor) String() string { return a.name }

func (m *mix) newActor(name string, s *service, r *rand.Rand) *actor {
	return &actor{service: s, mix: m, name: name, random: rand.New(rand.NewPCG(r.Uint64(), r.Uint64()))}
}

func (a *actor) run() {
	m := a.mix
	for range a.rounds {
		a.sleep(m.pace)
		act := pick(a.random, m.acts...)
		if act.needs == aLine && a.polls || act.needs == notices && a.deaf {
			act = acts[0]
		}
		doing := a.name + " in " + act.name
		m.locked(func() {
			m.busy = append(m.busy, doing)
			for _, strike := range m.planned[m.begun] {
				strike()
			}
			m.begun++
		})
		act.play(a)
		m.locked(func() { m.busy = slices.DeleteFunc(m.busy, func(s string) bool { return s == doing }) })
	}
}

// sleep waits for up to d, and for as long as the process is paused.
func (a *actor) sleep(d time.Duration) {
	time.Sleep(a.upTo(d))
	a.wake()
}

func (a *actor) wake() {
	var left time.Duration
	a.mix.locked(func() { left = a.paused - a.net.now() })
	if left > 0 {
		time.Sleep(left + a.upTo(time.Millisecond))
	}
}

func (a *actor) upTo(d time.Duration) time.Duration {
	return 1 + time.Duration(a.random.Int64N(int64(d)))
}

// strike brings about a fault just where the actor is, unless all has healed.
func (a *actor) strike(f func(m *mix)) {
	a.mix.locked(func() {
		if !a.mix.healed {
			f(a.mix)
		}
	})
}

// oneIn reports true once in n times.
func (a *actor) oneIn(n int) bool { return a.random.IntN(n) == 0 }
