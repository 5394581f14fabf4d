package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"runtime"
	"slices"
	"time"
)

// A sample is what one measurement of one contender in one round found.
type sample struct {
	Scenario string  `json:"scenario"`
	Peer     string  `json:"peer"`
	Settings string  `json:"settings"`
	Round    int     `json:"round"`
	Figures  figures `json:"figures,omitempty"`
	Failure  string  `json:"failure,omitempty"`
}

// A bench measures contenders in scenarios, on one site.
type bench struct {
	site     *site
	span     time.Duration // of a measurement
	rounds   int
	log      io.Writer
	scenario scenario // the one being measured
	round    int      // of it
}

// enter sees to it that the bench is on a site of this topology, at the end of a way of this
// length, and that no other servers run.
func (b *bench) enter(on topology, roundTrip time.Duration, dir string) (err error) {
	if b.site != nil && b.site.on == on && b.site.roundTrip == roundTrip {
		return nil
	}
	b.leave()
	if dir, err = os.MkdirTemp(dir, ""); err != nil { // a cluster must not find the files of an earlier one
		return err
	}
	b.site, err = startSite(on, roundTrip, dir)
	return err
}

// leave ends the servers.
func (b *bench) leave() {
	if b.site != nil {
		b.site.close()
	}
	b.site = nil
}

// attempt runs a scenario on its site. If the benchmark itself fails, all contenders have that failure, and the next
// scenario gets new servers.
func (b *bench) attempt(s scenario, all []contender, dir string) (samples []sample, err error) {
	if err = b.enter(s.on, s.roundTrip, dir); err == nil {
		samples, err = b.run(s, all)
	}
	if err == nil {
		return samples, nil
	}
	b.leave()
	for _, c := range all {
		if s.admits(c) {
			samples = append(samples, sample{
				Scenario: s.name, Peer: c.name, Settings: c.best(s.use).String(), Failure: "the benchmark could not run: " + err.Error(),
			})
		}
	}
	return samples, fmt.Errorf("%s: %w", s.name, err)
}

// run measures all contenders in the scenario, round by round, each time in
// another order. Who hung twice is not asked again.
func (b *bench) run(s scenario, all []contender) (samples []sample, err error) {
	b.scenario = s
	all = slices.DeleteFunc(slices.Clone(all), func(c contender) bool { return !s.admits(c) })
	hung := make(map[string]int)
	for round := range s.roundsOf(b.rounds) {
		b.round = round
		for i := range all {
			c := all[(i+round)%len(all)]
			if hung[c.name] > 1 || c.slow && round > 0 {
				continue
			}
			one, hangs, err := b.sample(c)
			if err != nil {
				return nil, err
			}
			if hangs {
				hung[c.name]++
			}
			samples = append(samples, one)
		}
	}
	return samples, nil
}

// sample measures a contender in the current round. The contender's failure is part of the sample; an error is the
// benchmark's own.
func (b *bench) sample(c contender) (one sample, hangs bool, _ error) {
	s := b.scenario
	got, err := b.measure(c)
	if err != nil && !errors.As(err, new(failure)) {
		return sample{}, false, err
	}
	maps.DeleteFunc(got, func(_ string, n float64) bool { return math.IsNaN(n) || math.IsInf(n, 0) }) // JSON has neither
	one = sample{Scenario: s.name, Peer: c.name, Settings: c.best(s.use).String(), Round: b.round, Figures: got}
	if err != nil {
		one.Failure = err.Error()
		fmt.Fprintf(b.log, "%s, %s, round %d: %v\n", s.name, c.name, b.round+1, err)
	}
	return one, errors.Is(err, errHung), nil
}

// A failure is a contender's own, not the benchmark's.
type failure struct{ error }

func (f failure) Unwrap() error { return f.error }

var errHung = errors.New("hangs")

// grace is what a contender gets to return after its context has ended, and what
// its goroutines get to end after it was closed.
const grace = 6 * time.Second

// measure measures one contender on peers of its own, which are gone afterwards.
func (b *bench) measure(c contender) (figures, error) {
	if err := b.site.reset(); err != nil {
		return nil, err
	}
	if c.replicas > 0 {
		if err := b.site.addReplicas(c.replicas); err != nil {
			return nil, err
		}
	}
	ping, err := b.site.ping()
	if err != nil {
		return nil, err
	}
	s := b.scenario
	goroutines := runtime.NumGoroutine()
	ctx, cancel := context.WithTimeout(context.Background(), s.limit+b.span)
	defer cancel()
	var peers []peer
	for range s.use.processes {
		p, err := c.open(b.site.addrs(), s.use.ttl, c.best(s.use))
		if err != nil {
			return nil, errors.Join(fmt.Errorf("%s: %w", c.name, err), closeAll(peers, goroutines))
		}
		peers = append(peers, p)
	}
	runtime.GC()
	type outcome struct {
		figures figures
		err     error
	}
	measured := make(chan outcome, 1)
	go func() {
		f, err := s.measure(ctx, b, c, peers)
		measured <- outcome{f, err}
	}()
	var got outcome
	select {
	case got = <-measured:
		if ctx.Err() != nil {
			got = outcome{err: fmt.Errorf("%w: not done after %v", errHung, s.limit+b.span)}
		}
	case <-time.After(s.limit + b.span + grace):
		got = outcome{err: fmt.Errorf("%w: does not even return when its context ends", errHung)}
	}
	if got.figures != nil {
		got.figures["ping-us"] = micros(ping)
	}
	if err := b.site.heal(); err != nil {
		return nil, err
	}
	if c.lingers {
		goroutines += len(peers)
	}
	if err := closeAll(peers, goroutines); err != nil && got.err == nil {
		got = outcome{figures: got.figures, err: err}
	}
	if got.err != nil {
		got.err = failure{got.err}
	}
	return got.figures, got.err
}

// closeAll closes the peers, and waits until their goroutines are gone.
func closeAll(peers []peer, goroutines int) error {
	closed := make(chan error, 1)
	go func() {
		var errs error
		for _, p := range peers {
			errs = errors.Join(errs, p.Close())
		}
		closed <- errs
	}()
	select {
	case err := <-closed:
		if err != nil {
			return err
		}
	case <-time.After(grace):
		return fmt.Errorf("%w: does not close", errHung)
	}
	for end := time.Now().Add(grace); runtime.NumGoroutine() > goroutines; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			return fmt.Errorf("%d goroutines are left after Close", runtime.NumGoroutine()-goroutines)
		}
	}
	return nil
}
