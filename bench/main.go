// Bench compares redislock with other libraries for locks on Redis, and with the
// least that such a lock can cost, in one run. See README.md.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/pprof"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
)

const defaultRounds, defaultSpan = 5, time.Second

var errNeedsLinux = errors.New("the benchmark needs Linux, whose timers pace its callers and delay its network")

func main() {
	if runtime.GOOS != "linux" {
		fmt.Fprintln(os.Stderr, errNeedsLinux)
		os.Exit(1)
	}
	if isProxy() {
		return
	}
	var (
		which = flag.String("run", ".", "regular expression of the scenarios to measure")
		skip  = flag.String("skip", "^$", "regular expression of the scenarios to leave out, whose names here end in their round trip: @1ms")
		peers = flag.String("peers", ".", "regular expression of the peers to measure")
		o     = options{}
		from  = flag.String("from", "", "results.json of a run to report on, in place of a new run")
		out   = flag.String("out", "", "folder for results.json, results.md with the targets, figures.txt, and results.txt for benchstat; empty: none")
		page  = flag.String("report", "", "page to write the summary into, between its marks; empty: none")
		cost  = flag.String("checklist", "", "page to write the cost of the checklist into, between its marks; empty: none")
		front = flag.String("readme", "", "page to write the table of one service into, between its marks; empty: none")
		merge = flag.Bool("merge", false, "with -out: keep what its results.json has of scenarios that are not measured now")
		ways  = flag.String("round-trip", "", "by how much longer to make round trips, such as 0,1ms,2.3ms: all is measured with each; empty: all without, and some with a few")
		plots = flag.String("plots", "", "folder to draw plots into; empty: none")
		loads = flag.String("recovery", "", "in place of the benchmark, measure the recovery from a stall at these `loads`, such as server:0.8,quorum:0.6,cluster:0.5; only -deadline, -keys, -wait, -peers and -rounds apply")
		waits = flag.String("deadline", "", "with -recovery: the callers' `deadlines`, such as 1s,2.4s,10s: each load is measured with each; empty: "+requestTimeout.String())
	)
	flag.IntVar(&o.rounds, "rounds", defaultRounds, "how often everything is measured; long scenarios less often, unless this is above the default; the README's service more often, unless this is below it")
	flag.DurationVar(&o.span, "for", defaultSpan, "how long each measurement of throughput takes; open loops take a multiple")
	flag.IntVar(&o.rate, "rate", 0, "requests a second of the heavier service; 0: the highest that all libraries keep up with in a trial")
	flag.BoolVar(&o.quick, "quick", false, "a short form, to see that all works: one round, -for 200ms, no 100,000 locks, large fleets or overload on free keys")
	flag.BoolVar(&o.trial, "trial", false, "compare the settings that each peer could have, in place of the peers")
	flag.StringVar(&o.profile, "cpuprofile", "", "`file` for a profile of the client over the whole run: name one scenario and one peer")
	flag.IntVar(&o.keys, "keys", recoveryKeys, "with -recovery: how many keys the callers share")
	flag.DurationVar(&o.wait, "wait", 0, "with -recovery: redislock's WithWaitTimeout; 0: none")
	flag.Parse()
	redis.SetLogger(silent{}) // it tells of each failure to connect
	err := func() (err error) {
		if o.scenarios, err = regexp.Compile(*which); err != nil {
			return err
		}
		if o.skip, err = regexp.Compile(*skip); err != nil {
			return err
		}
		if o.peers, err = regexp.Compile(*peers); err != nil {
			return err
		}
		if *loads != "" {
			return measureRecoveries(*loads, *waits, o)
		}
		if *waits != "" || o.keys != recoveryKeys || o.wait != 0 {
			return errors.New("each of -keys, -wait and -deadline needs -recovery")
		}
		if o.roundTrips, err = parseRoundTrips(*ways); err != nil {
			return err
		}
		var r, earlier *results
		if *merge { // first, not to have measured in vain
			if earlier, err = readResults(filepath.Join(*out, "results.json")); err != nil {
				return err
			}
		}
		if *from != "" {
			r, err = readResults(*from)
		} else {
			r, err = measure(o, func(sofar *results) error { return sofar.merge(earlier).save(*out) })
		}
		if r == nil {
			return err
		}
		r = r.merge(earlier)
		heavyRate = cmp.Or(r.HeavyRate, highestRate)
		fmt.Print(r.benchmarks(), "\n", r.report(), r.besideEarlier())
		return errors.Join(err, r.publish(*out, *page, *cost, *front, *plots))
	}()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// silent is a logger.
type silent struct{}

func (silent) Printf(context.Context, string, ...any) {}

// Options say what to measure, and for how long.
type options struct {
	scenarios, peers *regexp.Regexp
	skip             *regexp.Regexp
	rounds, rate     int
	span             time.Duration
	profile          string // file for that of the CPU; empty: none
	quick, trial     bool
	roundTrips       []time.Duration // none: see usualWays
	keys             int             // of -recovery
	wait             time.Duration   // likewise
}

// plan returns the scenarios to measure.
func (o options) plan() []scenario {
	all := onTheWay(chosen(scenarios(o.quick), o.scenarios), o.roundTrips, o.quick)
	var early, late []scenario
	for _, s := range all {
		switch {
		case o.skip.MatchString(s.name):
		case s.last:
			late = append(late, s)
		default:
			early = append(early, s)
		}
	}
	return append(early, late...)
}

// measure runs the benchmark, and saves the results after each scenario. With an error, it returns what it has measured.
func measure(o options, save func(*results) error) (*results, error) {
	if o.quick {
		o.rounds, o.span = 1, 200*time.Millisecond
	}
	heavyRate = cmp.Or(o.rate, highestRate)
	all := everywhere()
	if o.trial {
		all = trials()
	}
	all = slices.DeleteFunc(all, func(c contender) bool { return !o.peers.MatchString(c.name) })
	if len(all) == 0 || len(o.plan()) == 0 || o.rounds < 1 {
		return nil, fmt.Errorf("nothing to measure")
	}
	dir, err := os.MkdirTemp("", "bench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if o.profile != "" {
		file, err := os.Create(o.profile)
		if err != nil {
			return nil, err
		}
		defer file.Close()
		if err := pprof.StartCPUProfile(file); err != nil {
			return nil, err
		}
		defer pprof.StopCPUProfile()
	}
	r, before := newResults(), readCPUTime()
	r.Rounds, r.Span = o.rounds, o.span.String()
	b := &bench{span: o.span, rounds: o.rounds, log: os.Stderr}
	defer func() { b.leave() }()
	measuresServices := o.scenarios.MatchString(serviceName(lightRate)) && o.scenarios.MatchString(serviceName(highestRate))
	if measuresServices && o.rate == 0 && !o.quick {
		if err := b.chooseHeavyRate(all, dir); err != nil {
			return nil, err
		}
	}
	r.HeavyRate = heavyRate
	var errs error
	plan := o.plan()
	for i, s := range plan {
		began := time.Now()
		samples, err := b.attempt(s, all, dir)
		if err == nil {
			r.Redis = b.site.servers[0].version
		} else if i == 0 { // as without a redis-server
			return nil, err
		}
		r.Samples, r.Left = append(r.Samples, samples...), len(plan)-i-1
		r.Took, r.Steal = time.Since(r.Date).Seconds(), readCPUTime().stealSince(before)
		errs = errors.Join(errs, err, save(r))
		fmt.Fprintf(os.Stderr, "%d/%d %s: %v\n", i+1, len(plan), s.name, time.Since(began).Round(100*time.Millisecond))
	}
	return r, errs
}

// publish writes results, report and plots to where they are wanted.
func (r *results) publish(out, page, checklist, readme, plots string) error {
	if out != "" {
		if err := r.write(out); err != nil {
			return err
		}
	}
	for _, part := range []struct {
		path, mark string
		text       func() string
	}{{page, "bench", r.summary}, {checklist, "checklist", r.checklist}, {readme, "bench", r.readme}} {
		if part.path == "" {
			continue
		}
		if err := writeBetweenMarks(part.path, part.mark, part.text()); err != nil {
			return err
		}
	}
	if plots != "" {
		return r.draw(plots)
	}
	return nil
}
