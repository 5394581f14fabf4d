package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

// byChance are words of the names of the root module's tests that real time decides in,
// whichever package they are in.
var byChance = []string{
	"NoWakeUp", "Races", "Racing", "Order", "Overlap", "During", "UnderLoad", "Neighbour", "Paused", "Killed", "Lost",
	"Survives", "Suite",
}

// A suite is the tests of one of the library's packages, or of an integration package.
type suite struct {
	dir    string // of the package
	binary string
	names  []string // of its tests and fuzz targets
}

// build builds what the parts run, and sees that there are such tests.
func (s *soak) build(ctx context.Context) error {
	for _, args := range [][]string{
		{"build", "-race", "-tags=invariants", "-o", s.binary("chaos"), "./chaos"},
		{"build", "-o", s.binary("flat"), "./tools/flat"},
		{"test", "-tags=invariants", "-c", "-o", s.binary("simulation"), "./simulation"},
		{"test", "-race", "-c", "-o", s.binary("scripts"), "./model/scripts"},
	} {
		if _, err := goCommand(ctx, ".", args...); err != nil {
			return err
		}
	}
	const withTests = "{{if or .TestGoFiles .XTestGoFiles}}{{.Dir}}{{end}}"
	list, err := goCommand(ctx, "..", "list", "-f", withTests, "./...")
	if err != nil {
		return err
	}
	integration, err := goCommand(ctx, ".", "list", "-f", withTests, "./integration/...")
	if err != nil {
		return err
	}
	for i, dir := range strings.Fields(list + integration) {
		t := suite{dir: dir, binary: s.binary(fmt.Sprint("tests-", i))}
		if _, err := goCommand(ctx, dir, "test", "-race", "-c", "-o", t.binary, "."); err != nil {
			return err
		}
		names, err := exec.CommandContext(ctx, t.binary, "-test.list", "^(Test|Fuzz)").Output()
		if err != nil {
			return fmt.Errorf("the tests in %s: %w", dir, err)
		}
		t.names = strings.Fields(string(names))
		s.suites = append(s.suites, t)
	}
	for _, word := range byChance {
		if !slices.ContainsFunc(s.suites, func(t suite) bool { return t.has("^Test.*" + word) }) {
			return fmt.Errorf("no test is called %s", word)
		}
	}
	return nil
}

// has reports whether there is a test whose name matches.
func (t suite) has(pattern string) bool {
	return slices.ContainsFunc(t.names, regexp.MustCompile(pattern).MatchString)
}

func goCommand(ctx context.Context, dir string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

func (s *soak) binary(name string) string { return filepath.Join(s.dir, name+".test") }

// latest names the file with the output of the program that is running.
func (s *soak) latest() string { return filepath.Join(s.dir, "latest.log") }

// patience is how long something may take beyond its time before it counts as hanging.
const patience = 15 * time.Minute

// start runs a program in a folder to its end, and notes what it says.
func (r *run) start(ctx context.Context, folder, name string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, r.budget+patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = folder
	// A test that hangs says where.
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) }
	cmd.WaitDelay = 10 * time.Second
	// All kinds of clients would take longer than the tests' time.
	cmd.Env = append(os.Environ(), "PATH="+r.path, fmt.Sprintf("REDISLOCK_TEST_CLIENTS=%d/12", r.seed%12+1))
	latest, err := os.Create(r.latest())
	if err != nil {
		return err
	}
	defer latest.Close()
	both := io.MultiWriter(&r.output, latest)
	cmd.Stdout, cmd.Stderr = both, both
	return cmd.Run()
}

// chaos attacks with every kind of fault.
func chaos(ctx context.Context, r *run) error {
	results := filepath.Join(r.dir, "chaos.json")
	keep := filepath.Join(r.dir, fmt.Sprint("chaos-", r.seed))
	failure := r.start(ctx, ".", r.binary("chaos"),
		"-for", r.budget.String(), "-seed", fmt.Sprint(r.seed), "-jobs", "3", "-results", results, "-keep", keep, "-report", r.report)
	text, err := os.ReadFile(results)
	if err != nil {
		return errors.Join(failure, err)
	}
	var episodes []struct {
		Calls, Lost, Violations int
		Injected                map[string]int
	}
	if err := errors.Join(json.Unmarshal(text, &episodes), os.Remove(results)); err != nil {
		return errors.Join(failure, err)
	}
	for _, e := range episodes {
		r.figures["calls"] += e.Calls
		r.figures["writes lost with masters"] += e.Lost
		r.figures["violations"] += e.Violations
		for _, n := range e.Injected {
			r.figures["faults"] += n
		}
	}
	r.figures["episodes"] += len(episodes)
	if failure != nil {
		return failure // with the logs of all episodes in keep
	}
	return os.RemoveAll(keep)
}

// flat checks that nothing grows with ever new keys. An outage takes minutes to show that.
func flat(ctx context.Context, r *run) error {
	err := r.start(ctx, ".", r.binary("flat"), "-for", max(r.budget, 5*time.Minute).String())
	r.figures["scenarios"] += strings.Count(r.output.String(), " operations, of which ")
	return err
}

// simulation runs seeds in fake time until its time is over.
func simulation(ctx context.Context, r *run) error {
	const each = 500
	for i, end := uint64(0), time.Now().Add(r.budget); time.Now().Before(end); i++ {
		first := r.seed*1_000_000 + i*each
		if err := r.start(ctx, "simulation", r.binary("simulation"), "-test.run", "^TestSeeds$", "-test.timeout", "0",
			"-seeds", fmt.Sprint(each), "-first", fmt.Sprint(first)); err != nil {
			return err
		}
		r.figures["seeds"] += each
	}
	return nil
}

// tests runs the tests that live on chance, once at least, until their time is over.
func tests(ctx context.Context, r *run) error {
	passed, pattern := regexp.MustCompile(`(?m)^\s*--- PASS`), strings.Join(byChance, "|")
	for again, end := true, time.Now().Add(r.budget); again; again = time.Now().Before(end) {
		for _, t := range r.suites {
			if !t.has("^Test.*(" + pattern + ")") {
				continue
			}
			r.output.Reset()
			err := r.start(ctx, t.dir, t.binary, "-test.v", "-test.timeout", "30m", "-test.run", pattern)
			if err != nil {
				return err
			}
			r.figures["tests"] += len(passed.FindAll(r.output.Bytes(), -1))
		}
	}
	return nil
}

// scripts runs the scripts on a server and in their model, with other random calls each
// time.
func scripts(ctx context.Context, r *run) error {
	for again, end := true, time.Now().Add(r.budget); again; again = time.Now().Before(end) {
		if err := r.start(ctx, "model/scripts", r.binary("scripts"), "-test.timeout", "30m"); err != nil {
			return err
		}
		r.figures["runs"]++
	}
	return nil
}

// outOfTime matches the output of a fuzz target that has merely used up its time. Go 1.26 now and then reports that as
// a failure, as its coordinator may see the deadline before the context of its workers has ended. A real failure names
// the input.
var outOfTime = regexp.MustCompile(`(?m)^--- FAIL: Fuzz\w* \(.*\)\n +context deadline exceeded\nFAIL$`)

// fuzzing gives each fuzz target the same part of its time.
func fuzzing(ctx context.Context, r *run) error {
	type target struct{ dir, name string }
	var targets []target
	for _, t := range r.suites {
		for _, name := range t.names {
			if strings.HasPrefix(name, "Fuzz") {
				targets = append(targets, target{t.dir, name})
			}
		}
	}
	if len(targets) == 0 {
		return errors.New("there is nothing to fuzz")
	}
	for _, target := range targets {
		each := max(time.Second, r.budget/time.Duration(len(targets))).Round(time.Second)
		r.output.Reset()
		err := r.start(ctx, target.dir, "go", "test", "-run", "^$", "-fuzz", "^"+target.name+"$", "-fuzztime", each.String(), ".")
		if err != nil && !outOfTime.Match(r.output.Bytes()) {
			return fmt.Errorf("%s: %w", target.name, err)
		}
		r.figures["targets"]++
	}
	return nil
}
