// Chaos attacks processes that use the library, and the Redis that they use, and
// checks what they did and saw against the guarantees of the library.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/redislock/redislock/test/chaos/check"
	"github.com/redislock/redislock/test/chaos/history"
)

func main() {
	if runtime.GOOS != "linux" {
		exit(errors.New("the faults need Linux, for LD_PRELOAD and for several loopback addresses"))
	}
	if len(os.Args) == 3 && os.Args[1] == "worker" {
		var load workload
		if err := json.Unmarshal([]byte(os.Args[2]), &load); err != nil {
			exit(err)
		}
		if err := runWorker(load); err != nil {
			exit(err)
		}
		return
	}
	if len(os.Args) == 3 && os.Args[1] == "resource" {
		exit(serveResource(os.Args[2]))
	}
	var (
		seed   = flag.Uint64("seed", uint64(time.Now().UnixNano()), "of all random choices")
		total  = flag.Duration("for", 4*time.Minute, "about how long the run takes in all")
		share  = flag.String("share", "1/1", "k/n: of these faults only each n-th, beginning with the k-th")
		only   = flag.String("fault", ".", "regular expression of the faults to inject")
		report = flag.String("report", "", "page to write the totals into, between its marks, if nothing was found")
		into   = flag.String("results", "", "file to write what came of each episode into, as JSON")
		beside = flag.Int("beside", 40, "of so many calls in a hundred readers, permits, or several keys are a part; 100: only under faults that let them take part")
		guard  = flag.String("guard", "", "on, off: only lose writes, with or without WithRestartGuard, and count the overlaps")
		jobs   = flag.Int("jobs", 1, "faults at a time, each with servers and processes of its own")
		keep   = flag.String("keep", "", "folder for the logs of all episodes; empty: only those of failures are kept")
	)
	flag.Parse()
	redis.SetLogger(&logging.VoidLogger{}) // of servers that were killed
	pattern, err := regexp.Compile(*only)
	if err != nil {
		exit(err)
	}
	catalogue := faults()
	switch *guard {
	case "":
	case "on", "off":
		catalogue = losses(*guard == "on")
	default:
		exit(fmt.Errorf("-guard is on or off: %q", *guard))
	}
	chosen := slices.DeleteFunc(catalogue, func(f fault) bool {
		return !pattern.MatchString(f.name) || *beside == 100 && !f.besides()
	})
	if len(chosen) == 0 {
		exit(fmt.Errorf("no fault is called like %q", *only))
	}
	if chosen, err = shareOf(chosen, *share); err != nil {
		exit(err)
	}
	root, err := filepath.Abs(*keep)
	if err != nil {
		exit(err)
	}
	if *keep == "" {
		if root, err = os.MkdirTemp("", "chaos-"); err != nil {
			exit(err)
		}
	}
	began := time.Now()
	rows := make([]row, len(chosen))
	free := make(chan bool, max(*jobs, 1))
	var all sync.WaitGroup
	// The last faults may be short of time. In a random order these are not all on one kind of site.
	for done, i := range rand.New(rand.NewPCG(*seed, 0)).Perm(len(chosen)) {
		f := chosen[i]
		free <- true
		// What was not used of the time is left to those that follow.
		left := len(chosen) - done
		hurt := (*total-time.Since(began))*time.Duration(min(cap(free), left))/time.Duration(left) - overhead
		all.Go(func() {
			defer func() { <-free }()
			var err error
			if rows[i], err = attack(f, *seed, *beside, filepath.Join(root, fmt.Sprintf("%02d", i)), max(hurt, shortest)); err != nil {
				exit(err)
			}
		})
	}
	all.Wait()
	failures := 0
	for _, r := range rows {
		failures += r.failures()
	}
	fmt.Printf("\n%s\n%sseed %d, %v\n", table(rows), times(rows), *seed, time.Since(began).Round(time.Second))
	if *guard != "" {
		fmt.Println(overlaps(rows))
	}
	if *into != "" {
		if err := writeResults(*into, rows); err != nil {
			exit(err)
		}
	}
	if *report != "" && failures == 0 {
		if err := writeReport(*report, rows, *seed, *jobs, time.Since(began)); err != nil {
			exit(err)
		}
	}
	if *keep == "" && failures == 0 {
		os.RemoveAll(root)
	}
	for _, r := range rows { // once more, where whoever reads the end of a long log finds it
		for _, text := range r.wrong() {
			fmt.Printf("%s: %s\n", r.fault.name, text)
		}
	}
	// The line that tells test runners what happened.
	fmt.Printf("%d passed, %d failed\n", len(rows)-countFailed(rows), countFailed(rows))
	if failures > 0 {
		os.Exit(1)
	}
}

// shareOf returns the faults of the share k/n. The shares together have all, and each has
// some of every kind of site.
func shareOf(all []fault, share string) (chosen []fault, err error) {
	var k, n int
	if _, err := fmt.Sscanf(share, "%d/%d", &k, &n); err != nil || k < 1 || k > n {
		return nil, fmt.Errorf("a share is k/n, with k from 1 to n: %q", share)
	}
	for i := k - 1; i < len(all); i += n {
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

const (
	overhead = 7 * time.Second // of an episode: start, drain, check
	shortest = time.Second     // that a fault is given
)

// slack is how late an event may be on a machine that the processes share with
// Redis, and with others.
const slack = 100 * time.Millisecond

// attack runs one episode and judges it. One in which servers did what nobody wanted,
// because the machine stood still, is run once more.
func attack(f fault, seed uint64, beside int, dir string, hurt time.Duration) (row, error) {
	wallMinusMono := history.WallMinusMono()
	var out outcome
	for tries := 1; ; tries++ {
		if tries > 1 {
			dir += "-again"
		}
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return row{}, err
		}
		e := &episode{
			fault: f, seed: seed, beside: beside, dir: dir, injected: make(map[string]int),
			rng: rand.New(rand.NewPCG(seed, hash(f.name))),
		}
		var err error
		if out, err = e.run(hurt); err == nil {
			break
		}
		if !errors.Is(err, errAstray) || tries == 3 {
			return row{}, fmt.Errorf("%s: %w", f.name, err)
		}
		fmt.Printf("%s: %v; once more\n", f.name, err)
	}
	r := row{fault: f, injected: out.injected, broken: out.broken, report: out.judged}
	var tales []string
	if f.available {
		r.add(check.Availability(check.Input{Events: slices.DeleteFunc(slices.Clone(out.events), func(e history.Event) bool {
			return e.Key != "" && !strings.HasPrefix(e.Key, availablePrefix)
		})}), 0)
	}
	for i, one := range out.records {
		in := check.Input{
			Events: about(one.keys, out.events), Entries: one.entries, WallMinusMono: wallMinusMono, MaxTTL: f.maxTTL(), Guarded: f.guarded,
			Slack: slack, SecondClass: f.second, Replicated: f.replicated, KeepDir: dir, Undisturbed: undisturbed(out.events),
		}
		if i == 0 {
			in.Leftover = out.leftover
		}
		report := check.Check(in)
		r.add(report, one.lost)
		for _, v := range report.Violations {
			if len(tales) < stories {
				tales = append(tales, check.Story(in, v))
			}
		}
	}
	printing.Lock()
	defer printing.Unlock()
	fmt.Printf("%-50s %6d calls, %6d of them got the lock from another caller, %4d faults, %d violations%s\n",
		f.name, r.report.Operations, r.report.Facts("passed on"), r.count(), r.failures(), r.losses())
	for _, text := range r.wrong() {
		fmt.Printf("  %s\n", text)
	}
	for _, tale := range tales {
		fmt.Println(tale)
	}
	if r.failures() > 0 {
		fmt.Printf("  again: -seed %d -fault %q; logs: %s\n", seed, "^"+regexp.QuoteMeta(f.name)+"$", dir)
	}
	return r, nil
}

var printing sync.Mutex // held by who tells of an episode

// about returns the events that have to do with the keys: all, if there are none.
func about(keys []string, events []history.Event) []history.Event {
	if len(keys) == 0 {
		return events
	}
	return slices.DeleteFunc(slices.Clone(events), func(e history.Event) bool {
		return e.Key != "" && !slices.Contains(keys, e.Key) &&
			!slices.ContainsFunc(keys, func(plain string) bool { return e.Key == besideOf(plain) })
	})
}

// undisturbed tells the processes that no fault of the episode was aimed at, and
// whose requests all were answered.
func undisturbed(events []history.Event) func(process string) bool {
	hurt := make(map[string]bool)
	var targets []string
	for _, e := range events {
		switch e.Kind {
		case history.Killed, history.Stopped, history.Cut:
			hurt[e.Process] = true
		case history.Fault:
			if e.Process == "controller" {
				targets = append(targets, e.Target)
			}
		}
	}
	return func(process string) bool {
		return !hurt[process] && !slices.ContainsFunc(targets, func(target string) bool { return strings.HasPrefix(process, target) })
	}
}

// stories is how many violations of an episode are told at length.
const stories = 3

func countFailed(rows []row) (n int) {
	for _, r := range rows {
		if r.failures() > 0 {
			n++
		}
	}
	return n
}

func hash(text string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(text))
	return h.Sum64()
}
