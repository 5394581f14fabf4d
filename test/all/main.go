// All runs the tests of several modules. It continues after failures, and lists them at the end.
//
//	go run ./all [-heavy] [-leave packages] [-skip tests] [-jobs n] [-race=false] [-v] module...
//
// A module is a folder with a go.mod, or one below it. Each package's tests run in processes of their own, several at a time: they wait
// for servers and time-outs more than they work. The tests within a process run one after another, so that what they
// count, such as goroutines, is theirs. A package's tests start as soon as they are built, while the next ones are
// still being built.
//
// A few tests depend on real time, and other processes may starve them. So a failed test runs again at the end, alone,
// and has to pass three times in a row. If it does, the summary names it, with its earlier output, as a test to be
// fixed. More than three such tests fail the run, as does any data race, panic or time-out.
//
// Without -heavy, inherently heavy tests are skipped and listed at the end, and tests that repeat something do so less
// often, as with go test -short. Packages that -leave names are not even built, and are listed too.
package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// A plan says what of a package's tests to run together: patterns as of go test -run.
// A test belongs to the first part whose pattern it matches, and to a further part if it
// matches none. So all run, whatever the patterns are; and one that matches nothing is
// an error.
type plan struct {
	parts []string
	heavy []string // further parts, which are left to -heavy
}

var plans = map[string]plan{
	"github.com/redislock/redislock/test/integration": {
		parts: []string{
			"^Test[D-JLM]",
			"^TestSuite$/^quorum",
			"^TestSuite$",
			"^Test(Cluster|Sentinel|Acquisition|Client)",
			"^Test(Quorum|NoWakeUp|Parked|Killed)",
			"^Test(AutoRenew|Calls|Close|Connections|Names|Nobody|Wait)",
			"^Test[S-Z]",
		},
		heavy: []string{
			// But for the first, these run thousands of scripts in miniredis, and would prove nothing with fewer.
			"^Test(SuiteOfClients|CloseTurnsVeryManyAway|LineThatAlwaysMovesIsKept|LossesOfManyLocksAreToldInTime|" +
				"LingeringKeysDrawNoMoreTokensThanTimeGoesBy|ManyRenewalsGoOutInSeveralBatches|Quorum.*OverALongWay|" +
				"QuorumWhoHearsOfNoReleaseHasItsShare)$",
			// Random histories, loads, and days of fake time.
			"^Test(.*ThroughFaults|.*InRandom.*|ClusterMasterKilled|ClusterSlotsMoveUnderLoad|NamesOfAnyBytes|" +
				"AutoRenewUntilUnlock|ParkedWaitersAreQuiet|QuorumManagersExcludeEachOther|ManyCallersOfOneProcess|" +
				"LocksLeftToExpireAreForgotten|WaitIsNotTiedToTheTTL|ConnectionsThatCannotBeSetUp)$",
			// Variants of the four topologies.
			"^TestSuite$/^(prefix|cluster-replicas|quorum-one-down|quorum-one-hung)$",
		},
	},
	"github.com/redislock/redislock/internal/redisserver": {parts: []string{"^TestSentinels"}}, // waits long, so it starts early
	"github.com/redislock/redislock/test/simulation":      {parts: []string{"^TestSeeds$"}},    // works long, likewise
	"github.com/redislock/redislock/internal/queue":       {heavy: []string{"^TestWorkDoesNotGrowWithItsSquare$"}},
	"github.com/redislock/redislock/ui":                   {heavy: []string{"^TestInABrowser$"}},
	"github.com/redislock/redislock/bench":                {heavy: []string{"^TestEach"}}, // tries each peer
}

// A run is one process: some tests of a package.
type run struct {
	name   string
	dir    string // of the package
	binary string
	args   []string
}

// A runner runs all, and writes down how it went.
type runner struct {
	jobs    int
	race    bool
	heavy   bool
	leave   *regexp.Regexp // of import paths; or nil
	skip    string
	verbose bool
	plans   map[string]plan
	temp    string // a folder for what is built

	mu     sync.Mutex
	out    io.Writer
	passed int
	failed []string
	again  []repeat // that have failed beside others
	shaky  []string // of those, what has passed alone
	left   []string // heavy tests and packages that were left out
}

// A repeat is a test that is to run alone.
type repeat struct {
	run
	test string // its name, with those of the tests that it is part of
}

const (
	maxRepeats = 3 // tests of a run
	times      = 3 // that each has to pass
)

func main() {
	r := &runner{plans: plans, out: os.Stdout}
	flag.BoolVar(&r.heavy, "heavy", false, "also run the tests that are heavy by nature")
	flag.Func("leave", "leave out packages whose import path matches this regular `expression`", func(text string) (err error) {
		r.leave, err = regexp.Compile(text)
		return err
	})
	flag.BoolVar(&r.race, "race", true, "with the race detector")
	flag.StringVar(&r.skip, "skip", "", "leave out tests that match, as go test -skip does")
	flag.IntVar(&r.jobs, "jobs", 4*runtime.NumCPU(), "processes at a `time`")
	flag.BoolVar(&r.verbose, "v", false, "show what all tests print, not only those that fail")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := r.runAll(ctx, flag.Args())
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func (r *runner) runAll(ctx context.Context, modules []string) (err error) {
	if len(modules) == 0 || r.jobs < 1 {
		return errors.New("want modules, and at least one job")
	}
	if r.temp, err = os.MkdirTemp("", "redislock-tests-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(r.temp)) }()

	began := time.Now()
	queue := make(chan run, 100) // what is built waits here
	var workers sync.WaitGroup
	for range r.jobs {
		workers.Go(func() {
			for next := range queue {
				r.test(ctx, next)
			}
		})
	}
	r.buildAll(ctx, r.packages(ctx, modules), queue)
	close(queue)
	workers.Wait()
	r.repeatAll(ctx)
	return r.summary(time.Since(began))
}

// packages returns all packages that have tests, those that take longest first.
func (r *runner) packages(ctx context.Context, modules []string) (all []run) {
	const format = "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}\t{{.Dir}}{{end}}"
	for _, module := range modules {
		list, err := goCommand(ctx, module, "list", "-f", format, "./...")
		if err != nil {
			r.fail(module, err.Error())
			continue
		}
		for line := range strings.Lines(string(list)) {
			switch pkg, dir, ok := strings.Cut(strings.TrimSpace(line), "\t"); {
			case !ok:
			case r.leave != nil && r.leave.MatchString(pkg):
				r.left = append(r.left, pkg)
			default:
				binary := filepath.Join(r.temp, fmt.Sprint(len(all)), path.Base(pkg)+".test")
				all = append(all, run{name: pkg, dir: dir, binary: binary})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b run) int { return len(r.plans[b.name].parts) - len(r.plans[a.name].parts) })
	return all
}

// buildAll builds the tests of packages, and puts them into the queue. The first is built
// alone: the others need much of what it needs, and would compile it a second time. From then
// on several are, since a linker does not keep all processors busy.
func (r *runner) buildAll(ctx context.Context, packages []run, queue chan<- run) {
	var builders sync.WaitGroup
	places := make(chan struct{}, runtime.NumCPU())
	for i, pkg := range packages {
		places <- struct{}{}
		builders.Go(func() {
			defer func() { <-places }()
			if _, err := goCommand(ctx, pkg.dir, "test", fmt.Sprintf("-race=%t", r.race), "-vet=off", "-ldflags=-s -w", "-c", "-o", pkg.binary); err != nil {
				r.fail(pkg.name, err.Error())
				return
			}
			parts, err := r.divide(ctx, pkg)
			if err != nil {
				r.fail(pkg.name, err.Error())
			}
			for _, part := range parts {
				queue <- part
			}
		})
		if i == 0 {
			builders.Wait()
		}
	}
	builders.Wait()
}

func goCommand(ctx context.Context, dir string, args ...string) ([]byte, error) {
	name := cmp.Or(os.Getenv("GO"), "go")
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s%s", name, strings.Join(args, " "), err, errs.Bytes(), out)
	}
	return out, err
}

// divide makes the parts of a package's tests, the longest first.
func (r *runner) divide(ctx context.Context, whole run) ([]run, error) {
	p := r.plans[whole.name]
	patterns, skip := slices.Concat(p.heavy, p.parts), []string(nil)
	if !r.heavy {
		patterns, skip = slices.Clone(p.parts), slices.Clone(p.heavy)
		for _, pattern := range p.heavy {
			if err := r.leaveOut(ctx, whole, pattern); err != nil {
				return nil, err
			}
		}
	}
	var runs []run
	for _, pattern := range append(patterns, "") {
		part := whole
		if pattern != "" {
			part.name += " " + pattern
			part.args = append(part.args, "-test.run", pattern)
		}
		left := slices.Clone(skip)
		if r.skip != "" { // the last: what an earlier one matches in part, no later one can leave out
			left = append(left, r.skip)
		}
		if len(left) > 0 {
			part.args = append(part.args, "-test.skip", strings.Join(left, "|"))
		}
		runs = append(runs, part)
		skip = append(skip, pattern)
	}
	return runs, nil
}

// leaveOut notes which tests of a package a heavy pattern leaves out.
func (r *runner) leaveOut(ctx context.Context, whole run, pattern string) error {
	tests, subtests, _ := strings.Cut(pattern, "/")
	cmd := exec.CommandContext(ctx, whole.binary, "-test.list", tests)
	cmd.Dir = whole.dir
	output, err := cmd.Output()
	names := strings.Fields(string(output))
	if err != nil || len(names) == 0 {
		return fmt.Errorf("no test is as heavy as %s says: %v", pattern, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range names {
		r.left = append(r.left, path.Join(name, strings.Trim(subtests, "^$")))
	}
	return nil
}

// test runs one process.
func (r *runner) test(ctx context.Context, part run) {
	began := time.Now()
	cmd, output, err := r.start(ctx, part, part.args...)
	if tests := failures(output); err != nil && len(tests) > 0 {
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, name := range tests {
			r.again = append(r.again, repeat{part, name})
		}
		fmt.Fprintf(r.out, "%s\nfailed, and is to run again alone: %s: %s\n", bytes.TrimSpace(output), part.name, strings.Join(tests, ", "))
		return
	}
	if err != nil {
		r.fail(part.name, fmt.Sprintf("%s%v", output, err))
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.passed++
	if r.verbose {
		fmt.Fprintf(r.out, "%s", output)
	}
	worked := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	fmt.Fprintf(r.out, "ok    %6.1fs, %6.1fs of a processor's time  %s\n", time.Since(began).Seconds(), worked.Seconds(), part.name)
}

// start runs a process to its end.
func (r *runner) start(ctx context.Context, part run, args ...string) (*exec.Cmd, []byte, error) {
	args = append([]string{"-test.paniconexit0", "-test.timeout", "20m", fmt.Sprintf("-test.short=%t", !r.heavy)}, args...)
	if r.verbose {
		args = append(args, "-test.v")
	}
	cmd := exec.CommandContext(ctx, part.binary, args...)
	cmd.Dir = part.dir
	cmd.Env = append(os.Environ(), "PWD="+part.dir)
	cmd.WaitDelay = 5 * time.Second // a server that a test has left behind may hold the pipe
	output, err := cmd.CombinedOutput()
	if err == nil && noTests.Match(output) {
		err = errors.New("there is no such test")
	}
	return cmd, output, err
}

var (
	failure = regexp.MustCompile(`(?m)^ *--- FAIL: (\S+) \(`)
	noTests = regexp.MustCompile(`(?m)^testing: warning: no tests to run`)
	fatal   = regexp.MustCompile(`(?m)DATA RACE|race detected|^panic: |^fatal error: `)
)

// failures returns the tests that have failed, without those whose parts have: or nothing if there is
// more amiss than that.
func failures(output []byte) (names []string) {
	if fatal.Match(output) {
		return nil
	}
	for _, found := range failure.FindAllSubmatch(output, -1) {
		names = append(names, string(found[1]))
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return slices.ContainsFunc(names, func(other string) bool { return strings.HasPrefix(other, name+"/") })
	})
}

// repeatAll runs alone what has failed beside others.
func (r *runner) repeatAll(ctx context.Context) {
	for _, next := range r.again {
		name := next.run.name + ": " + next.test
		if len(r.again) > maxRepeats {
			r.fail(name, fmt.Sprintf("%d tests have failed, which is no chance", len(r.again)))
			continue
		}
		var pattern []string
		for part := range strings.SplitSeq(next.test, "/") {
			pattern = append(pattern, "^"+regexp.QuoteMeta(part)+"$")
		}
		_, output, err := r.start(ctx, next.run, "-test.run", strings.Join(pattern, "/"), "-test.count", fmt.Sprint(times), "-test.failfast")
		if err != nil {
			r.fail(name, fmt.Sprintf("%s%v, also alone", output, err))
			continue
		}
		r.shaky = append(r.shaky, name)
	}
}

func (r *runner) fail(name, output string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed = append(r.failed, name)
	fmt.Fprintf(r.out, "%s\nFAIL           %s\n", strings.TrimSpace(output), name)
}

// summary tells how it went, and returns an error unless all is well.
func (r *runner) summary(took time.Duration) error {
	fmt.Fprintf(r.out, "\n%d passed, %d failed, %.0f s\n", r.passed, len(r.failed), took.Seconds())
	for _, name := range r.shaky {
		fmt.Fprintf(r.out, "to be mended: failed beside others, see above, and passed %d times alone: %s\n", times, name)
	}
	if len(r.left) > 0 {
		fmt.Fprintf(r.out, "left to make check: %s\n", strings.Join(r.left, ", "))
	}
	if len(r.failed) > 0 {
		return fmt.Errorf("FAILED: %s", strings.Join(r.failed, "; "))
	}
	if r.passed+len(r.shaky) == 0 {
		return errors.New("FAILED: there are no tests")
	}
	return nil
}
