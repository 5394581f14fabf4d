package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/redislock/redislock/test/chaos/check"
	"github.com/redislock/redislock/test/chaos/history"
)

// The load of an episode. TTLs are short, so that what costs a TTL can happen
// often.
const (
	slots    = 3 // workers at a time
	managers = 2 // of each worker
	callers  = 4 // of each manager
	minTTL   = 100 * time.Millisecond
	maxTTL   = 600 * time.Millisecond

	commonTTL = (minTTL + maxTTL) / 2 // of the callers who want the same

	// How long all callers may take to finish once nothing is in the way.
	patience = 30 * time.Second
)

var keys = []string{"chaos-0", "chaos-1", "chaos-2"}

// An episode is one kind of fault, again and again, against a Redis and workers of
// its own.
type episode struct {
	fault  fault
	seed   uint64
	dir    string
	beside int // see workload

	site         site
	server       *server // the site, if that is a single one
	flags        string  // for keyspace events, with which its servers start
	resource     *process
	resourceAddr string
	log          *history.Log
	proxies      [slots]proxies
	openedAt     int64            // when the keys of the parked waiters were released
	clockSetAt   int64            // when a server's clock was last set
	leases       map[string]int64 // when the lease of a parked waiter ended at the latest, by owner value: see watchLeases
	judged       check.Report     // what the controller has seen for itself

	power    sync.Mutex // held while Redis is stopped or restarted
	rotation sync.Mutex // held while the workers' password changes
	password string     // the file with that, and their name

	mu       sync.Mutex
	rng      *rand.Rand
	workers  [slots]*process
	started  int
	injected map[string]int
	broken   []string // what went wrong other than a guarantee
	ending   bool
}

// outcome is what the episode leaves to the checkers.
type outcome struct {
	events   []history.Event
	records  []record
	leftover []check.Leftover
	judged   check.Report
	healedAt int64
	injected map[string]int
	broken   []string
}

// run lets the workers work for a moment, hurts them for the given time, heals
// everything, and waits until all have finished.
func (e *episode) run(hurt time.Duration) (out outcome, err error) {
	if e.log, err = history.Create(filepath.Join(e.dir, "controller.log"), "controller"); err != nil {
		return out, err
	}
	running, over := context.WithCancel(context.Background())
	defer over()
	go watchOwnPulse(running, e.log) // the proxies stall with the controller
	e.password = filepath.Join(e.dir, "password")
	if err := e.publish(workers, firstPassword); err != nil {
		return out, err
	}
	if e.site, err = e.startSite(); err != nil {
		return out, err
	}
	e.server, _ = e.site.(*server)
	defer e.site.close()
	defer e.killAll()
	if e.fault.parks() {
		e.closeGates()
	}
	if err := e.startResource(); err != nil {
		return out, err
	}
	for slot := range slots {
		if e.proxies[slot], err = startProxies(e.site.addrs(), e.seed+uint64(slot)); err != nil {
			return out, err
		}
		defer e.proxies[slot].close()
	}
	for slot := range slots {
		if err := e.startWorker(slot); err != nil {
			return out, err
		}
	}

	time.Sleep(300 * time.Millisecond)
	if e.fault.rests {
		time.Sleep(time.Second)
		e.tellWorkers("stop")
		e.checkQuiet()
	}
	if e.fault.rests || e.fault.once {
		hurt = 0 // a second time may undo the first
	}
	for begun := time.Now(); time.Since(begun) < hurt || !e.hasHurt() && time.Since(begun) < hurt+patience; {
		e.fault.inject(e)
		time.Sleep(e.upTo(300 * time.Millisecond))
	}
	if !e.hasHurt() {
		e.complain("the fault never had an effect")
	}
	if e.fault.second.ClockJump && !e.fault.rests {
		time.Sleep(5 * maxTTL) // for leases that a clock set back has made longer
	}
	e.mu.Lock()
	e.ending = true
	e.mu.Unlock()
	e.healNetwork()
	e.tellWorkers("healed")
	time.Sleep(10 * time.Millisecond)
	out.healedAt = history.Now()
	e.log.Add(history.Event{At: out.healedAt, Kind: history.Healed})

	time.Sleep(e.fault.maxTTL() + 500*time.Millisecond)
	if e.fault.guarded {
		time.Sleep(e.fault.maxTTL() + 2*time.Second) // so that a wait that is too long shows
	}
	e.tellWorkers("stop")
	if e.fault.parks() {
		if e.fault.on != quorum { // which has no line, and whose waiters do poll
			e.checkHeard()
			e.checkQuiet()
		}
		if e.fault.atTurns != nil {
			e.fault.atTurns(e)
		} else {
			e.openGates()
			e.awaitTurns()
		}
	}
	e.finish()
	time.Sleep(maxTTL)
	e.checkFlags()
	if out.leftover, err = e.leftover(); err != nil {
		return out, err
	}
	out.injected, out.broken = e.injected, e.broken
	logs, err := filepath.Glob(filepath.Join(e.dir, "*.log"))
	if err != nil {
		return out, err
	}
	for _, path := range logs {
		events, err := history.Read(path)
		if err != nil {
			return out, err
		}
		out.events = append(out.events, events...)
	}
	e.checkParked(out.events)
	e.checkLeases(out.events)
	out.judged = e.judged
	out.records, err = e.site.end(ttls(out.events))
	if e.fault.available {
		out.records = nil
		for _, key := range e.site.keys() {
			out.records = append(out.records, record{keys: []string{key}})
		}
	}
	return out, err
}

// ttls returns a function that tells the TTL, in ms, that an owner asked for.
func ttls(events []history.Event) func(value string) (int64, bool) {
	asked := make(map[string]int64)
	for _, e := range events {
		if e.Kind == history.Call {
			asked[e.Op] = e.TTL / int64(time.Millisecond)
		}
	}
	return func(value string) (int64, bool) {
		ttl, ok := asked[value]
		return ttl, ok
	}
}

// setWeather changes the weather of all workers, until healNetwork.
func (e *episode) setWeather(w weather) {
	for _, p := range e.proxies {
		p.set(w)
	}
}

func (e *episode) healNetwork() {
	for _, p := range e.proxies {
		p.heal()
	}
}

func (e *episode) tellWorkers(line string) { tell(e.current(), line) }

func tell(workers []*process, line string) {
	for _, w := range workers {
		_, _ = fmt.Fprintln(w.stdin, line) // or it is gone
	}
}

// finish has the workers end what they have begun, and waits until they have.
func (e *episode) finish() {
	workers := e.current()
	for _, w := range workers {
		w.stdin.Close()
	}
	deadline, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for _, w := range workers {
		select {
		case <-w.gone:
		case <-deadline.Done(): // for each that is left
			// Says where it hangs, and ends.
			_ = w.cmd.Process.Signal(syscall.SIGQUIT)
			<-w.gone
			e.complain("%s had not finished %v after all was healed; its goroutines are in %s.stderr", w.name, patience, w.name)
		}
	}
}

// hasHurt reports whether the fault has had an effect, if it is to have any.
func (e *episode) hasHurt() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.fault.none || len(e.injected) > 0
}

// judge records that a guarantee was put to the test, and what is wrong unless it has held.
func (e *episode) judge(guarantee, checker string, held bool, format string, args ...any) {
	r := &e.judged
	r.Examined = append(r.Examined, check.Examined{Guarantee: guarantee, Checker: checker, Facts: 1})
	if !held {
		r.Violations = append(r.Violations, check.Violation{Guarantee: guarantee, Checker: checker, Text: fmt.Sprintf(format, args...)})
	}
}

func (e *episode) complain(format string, args ...any) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.broken = append(e.broken, fmt.Sprintf(format, args...))
}

// upTo returns a random duration from the episode's seed.
func (e *episode) upTo(d time.Duration) time.Duration { return time.Duration(e.below(int64(d))) }

func (e *episode) below(n int64) int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.rng.Int64N(n)
}
