package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/redislock/redislock"
)

// The recovery scenario is the overload on shared keys, with a CPU quota on real servers in place of the imitated limit.
// It is not part of the default run: see -recovery.

// The fleet.
const (
	recoveryManagers = 100
	recoveryKeys     = 100 // by default
	recoveryRate     = 300 // requests a second
)

// The course of a run, in times since its first request.
const (
	gaugeFrom      = 2 * time.Second // the servers' usual use of the CPU is measured from here to quotaFrom
	quotaFrom      = 6 * time.Second
	stallAt        = 10 * time.Second
	recoveryDue    = 25 * time.Second
	recoveryEnd    = 40 * time.Second
	recoveryWindow = 5 * time.Second
)

// A fleet has recovered if it serves this percentage of the requests in each window from recoveryDue on.
const recoveredPercent = 90

// longestDeadline lets the last requests of a run end before the run counts as hung.
const longestDeadline = time.Minute

const worstServed = "worst-served-%"

// A recovery is one topology at one load, with one deadline.
type recovery struct {
	name     string
	on       topology
	load     float64       // each server's usual use of the CPU, as a share of its quota
	deadline time.Duration // of each request
}

// parseRecoveries reads lists such as "server:0.8,quorum:0.6" and "1s,10s", and returns each load with each deadline.
func parseRecoveries(loadList, deadlineList string) (all []recovery, _ error) {
	deadlines, err := parseDeadlines(deadlineList)
	if err != nil {
		return nil, err
	}
	for name := range strings.SplitSeq(loadList, ",") {
		where, share, _ := strings.Cut(name, ":")
		on, known := map[string]topology{"server": single, "quorum": quorum, "cluster": cluster}[where]
		load, err := strconv.ParseFloat(share, 64)
		if valid := known && err == nil && load > 0 && load <= 1; !valid {
			return nil, fmt.Errorf("-recovery %q: want server, quorum or cluster with a load above 0 and up to 1, such as quorum:0.6", name)
		}
		for _, deadline := range deadlines {
			all = append(all, recovery{fmt.Sprintf("%s, deadline %v", name, deadline), on, load, deadline})
		}
	}
	return all, nil
}

// parseDeadlines reads a list such as "1s,2.4s". An empty one stands for the usual deadline.
func parseDeadlines(list string) (all []time.Duration, _ error) {
	if list == "" {
		return []time.Duration{requestTimeout}, nil
	}
	for text := range strings.SplitSeq(list, ",") {
		deadline, err := time.ParseDuration(text)
		if err != nil || deadline <= 0 || deadline > longestDeadline {
			return nil, fmt.Errorf("-deadline %q: want a duration above 0 and up to %v, such as 2.4s", text, longestDeadline)
		}
		all = append(all, deadline)
	}
	return all, nil
}

// measureRecoveries measures each load with each deadline, and prints how often each library recovered.
func measureRecoveries(loads, deadlines string, o options) error {
	all, err := parseRecoveries(loads, deadlines)
	if err != nil {
		return err
	}
	if o.keys < 1 || o.wait < 0 {
		return fmt.Errorf("-keys %d, -wait %v: want at least one key, and no negative wait", o.keys, o.wait)
	}
	dir, err := os.MkdirTemp("", "bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	slog.SetDefault(slog.New(slog.DiscardHandler)) // each manager would warn of the stall
	b := &bench{rounds: o.rounds, log: os.Stderr}
	defer b.leave()
	for _, r := range all {
		runs, err := b.attempt(scenario{
			name: r.name, on: r.on, limit: 2 * time.Minute, measure: r.measure,
			use:   use{processes: recoveryManagers, keys: o.keys, ttl: overload.ttl},
			takes: func(c contender) bool { return o.peers.MatchString(c.name) },
		}, r.contenders(o.wait), dir)
		if err != nil {
			return err
		}
		if len(runs) == 0 {
			return errors.New("nothing to measure")
		}
		r.report(os.Stdout, runs)
	}
	return nil
}

// contenders are this library and redsync, each with its defaults, except for our wait timeout if that is not 0.
func (r recovery) contenders(wait time.Duration) []contender {
	both := []contender{redislockPeer, redsyncPeer}
	if r.on == quorum {
		both = []contender{redislockQuorum, redsyncAll}
	}
	if wait > 0 {
		both[0].open = openWithOption(both[0].open, redislock.WithWaitTimeout(wait))
	}
	for i := range both {
		both[i].on, both[i].best = r.on, always(settings{})
	}
	return both
}

func (r recovery) measure(ctx context.Context, b *bench, c contender, peers []peer) (figures, error) {
	for _, p := range peers {
		if err := takeEach(ctx, p, "a", "b", "c"); err != nil { // in a cluster, each has another master
			return nil, err
		}
	}
	l := load{rate: recoveryRate, hotRate: recoveryRate, hotKeys: b.scenario.use.keys, deadline: r.deadline}
	requests := l.plan(uint64(b.round), len(peers), recoveryEnd)
	played := make(chan error, 1)
	go func() { played <- l.offer(ctx, peers, requests) }()
	cores := make([]float64, len(b.site.servers))
	err := inParallel(len(cores), func(i int) (err error) {
		cores[i], err = r.limitAndStall(ctx, b.site.servers[i])
		return err
	})
	if err := errors.Join(err, <-played); err != nil {
		return nil, err
	}
	each, worst := r.servedByWindow(requests)
	fmt.Fprintf(b.log, "%s, %s, round %d: quota in cores %.3f, %% served in each %v %.0f\n", r.name, c.name, b.round+1, cores, recoveryWindow, each)
	if each[0] < recoveredPercent {
		return nil, errors.New("the machine is too busy: requests failed even before the quota")
	}
	return figures{worstServed: worst}, nil
}

// limitAndStall takes one server through a run, and returns its quota.
func (r recovery) limitAndStall(ctx context.Context, server throttled) (cores float64, _ error) {
	began := time.Now()
	time.Sleep(gaugeFrom)
	usual, err := coresUsed(server, quotaFrom-gaugeFrom)
	if err != nil {
		return 0, err
	}
	q := quota{server, usual / r.load}
	if err := q.enforce(ctx, began.Add(stallAt)); err != nil {
		return 0, err
	}
	if err := q.pause(overload.stall); err != nil {
		return 0, err
	}
	return q.cores, q.enforce(ctx, began.Add(recoveryEnd+r.longestWait()))
}

// longestWait is how long a request may wait and still count as served. A long deadline does not raise it: a fleet
// whose requests all wait for many seconds is still jammed, even if none of them fails.
func (r recovery) longestWait() time.Duration { return min(r.deadline, requestTimeout) }

// servedByWindow returns the percentage served of the requests that arrived in each window, and the lowest from
// recoveryDue on.
func (r recovery) servedByWindow(requests []request) (each []float64, worst float64) {
	for from := time.Duration(0); from < recoveryEnd; from += recoveryWindow {
		end := sort.Search(len(requests), func(i int) bool { return requests[i].at >= from+recoveryWindow })
		each = append(each, 100*servedFrom(from, r.longestWait(), requests[:end]))
	}
	return each, slices.Min(each[recoveryDue/recoveryWindow:])
}

// report writes a line for each library. A run that failed has not recovered.
func (r recovery) report(w io.Writer, runs samples) {
	for _, library := range runs.peers(r.name) {
		var each []string
		recovered := 0
		for _, run := range runs {
			switch worst := run.Figures[worstServed]; {
			case run.Peer != library:
			case run.Failure != "":
				each = append(each, failed)
			default:
				each = append(each, strconv.Itoa(int(worst)))
				if worst >= recoveredPercent {
					recovered++
				}
			}
		}
		fmt.Fprintf(w, "%s, %s: recovered in %d of %d runs; %% served in the worst %v: %s\n",
			r.name, library, recovered, len(each), recoveryWindow, strings.Join(each, ", "))
	}
}
