// Mutants breaks the library on purpose, one way at a time, and demands that a
// test notices each.
//
//	go run ./mutants [-run regexp] [-jobs n] [-all | -seeds n] [-v]
//	go run ./mutants -check [-run regexp]
//
// Run it in the folder test. It needs what the tests need: a redis-server.
//
// A mutant is a patch in this folder: a header, and a unified diff (as of git diff) of files of the root
// module or an adapter. Its name is gN-what-breaks.patch for guarantee N, or begins with a topic that has no number, such as fence.
//
//	breaks: G8 a release removes whatever it finds under the key
//	caught: TestUnlockEdgeCases/redis/taken_away
//
// breaks names the guarantee, as docs/guarantees.md has it, and says in which way.
// caught names the one test that has to fail, the narrowest and quickest there
// is, in a package of test/integration or, as in "caught: test/simulation TestLine", in
// another. Optional are:
//
//	count: 20     how often the test is run at most, where chance is involved
//	limit: 5s     the time limit, where the test fails by hanging (default 20s)
//	race: true    with the race detector
//
// To add one: break the code, see which test fails, put
// "git diff --no-prefix -- FILE" or "git diff -- FILE" behind a header, undo the
// change, and run it alone: go run ./mutants -run name. If no test fails, write
// that test first.
//
// With -check no test runs; the program only checks that each patch applies and names a test that exists.
//
// With -seeds n the simulation takes the place of the tests: after how many seeds,
// of n, does it notice each mutant? It need not notice all.
package main

import (
	"context"
	"embed"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"
)

//go:embed *.patch
var patches embed.FS

func main() {
	only := flag.String("run", "", "only mutants whose name matches this regular `expression`")
	jobs := flag.Int("jobs", 1, "mutants tested at a `time`")
	all := flag.Bool("all", false, "run all tests of the package, not only the one named: slow")
	seeds := flag.Int("seeds", 0, "run the simulation instead of the tests: tell which of `n` seeds is the first to notice")
	verbose := flag.Bool("v", false, "show what the tests print")
	check := flag.Bool("check", false, "run no test, but see that the patches apply and their tests exist")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	var err error
	if *check {
		err = checkAll(*only)
	} else {
		err = run(ctx, *only, *jobs, bench{all: *all, seeds: *seeds}, *verbose)
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}

// checkAll sees that mutants apply, and that their tests exist.
func checkAll(only string) error {
	pattern, err := regexp.Compile(only)
	if err != nil {
		return err
	}
	mutants, err := load(patches, pattern)
	if err != nil {
		return err
	}
	root, err := findRoot()
	if err != nil {
		return err
	}
	temp, err := os.MkdirTemp("", "redislock-mutants-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	if err := copyTree(root, temp); err != nil {
		return err
	}
	var errs []error
	for _, m := range mutants {
		undo, err := m.apply(temp)
		if err == nil {
			err = m.findTest(root)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", m.name, err))
		}
		if err := undo(); err != nil {
			return err
		}
	}
	if errs != nil {
		return fmt.Errorf("%d of %d cannot be used:\n%w", len(errs), len(mutants), errors.Join(errs...))
	}
	fmt.Printf("%d mutants apply\n", len(mutants))
	return nil
}

// run tests mutants on benches like the one that is given.
func run(ctx context.Context, only string, jobs int, like bench, verbose bool) error {
	pattern, err := regexp.Compile(only)
	if err != nil {
		return err
	}
	if flag.NArg() > 0 || jobs < 1 || like.seeds < 0 {
		return errors.New("want flags only, at least one job, and no negative number of seeds")
	}
	if like.all && like.seeds > 0 {
		return errors.New("want only one of -all and -seeds")
	}
	mutants, err := load(patches, pattern)
	if err != nil {
		return err
	}
	if like.seeds > 0 {
		for _, m := range mutants {
			m.simulate(like.seeds)
		}
	}
	root, err := findRoot()
	if err != nil {
		return err
	}
	temp, leave, err := enter(filepath.Join(os.TempDir(), fmt.Sprint("redislock-mutants-", os.Getuid())))
	if err != nil {
		return err
	}
	defer leave()

	began := time.Now()
	benches := make(chan *bench, jobs)
	for i := range jobs {
		b := like
		b.root = filepath.Join(temp, fmt.Sprint(i))
		if err := copyTree(root, b.root); err != nil {
			return err
		}
		benches <- &b
	}
	for _, m := range mutants {
		if err := m.findTest(root); err != nil {
			return fmt.Errorf("%s: %w", m.name, err)
		}
	}
	b := <-benches
	if err := b.unbroken(ctx, mutants); err != nil {
		return err
	}
	benches <- b
	fmt.Printf("%d tests pass on the unbroken library, %.0f s\n\n", len(named(mutants)), time.Since(began).Seconds())

	results := make([]chan result, len(mutants))
	for i := range results {
		results[i] = make(chan result, 1)
	}
	go func() {
		for i, m := range mutants {
			b := <-benches
			go func() {
				results[i] <- b.try(ctx, m)
				benches <- b
			}()
		}
	}()
	caught := 0
	for i, m := range mutants {
		r := <-results[i]
		if r.err == nil {
			caught++
		}
		report(m, r, verbose)
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	fmt.Printf("\n%d of %d caught, %.0f s\n", caught, len(mutants), time.Since(began).Seconds())
	if caught < len(mutants) {
		return fmt.Errorf("%d not caught", len(mutants)-caught)
	}
	return nil
}

// report prints a row of the table.
func report(m *mutant, r result, verbose bool) {
	verdict := r.caughtBy
	if r.err != nil {
		verdict = "FAIL: " + r.err.Error()
	}
	fmt.Printf("%-30s %-75s %-62s %5.1f\n", m.name, m.breaks, verdict, r.took.Seconds())
	if verbose || r.err != nil {
		for line := range strings.Lines(r.output) {
			fmt.Print("    ", line)
		}
	}
}

// findRoot returns the root of the repository, from anywhere within.
func findRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, "test", "mutants", "main.go")); err == nil {
			return dir, nil
		}
		parent := filepath.Dir(dir)
		if parent == dir {
			return "", errors.New("run it in the repository")
		}
		dir = parent
	}
}

// enter makes an empty folder, for this process alone. It is the same each time, as what the compiler has in its cache
// is by path. If another run on the machine has that folder, this one takes the next.
func enter(dir string) (string, func(), error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", nil, err
	}
	lock, err := os.Open(dir)
	if err != nil {
		return "", nil, err
	}
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		lock.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return enter(dir + "-next")
		}
		return "", nil, fmt.Errorf("lock %s: %w", dir, err)
	}
	empty := func() error {
		entries, err := os.ReadDir(dir)
		for _, entry := range entries {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, entry.Name())))
		}
		return err
	}
	return dir, func() { _ = empty(); lock.Close() }, empty()
}

// copyTree copies what the mutants and their tests need of the repository.
func copyTree(from, to string) error {
	left := map[string]bool{".git": true, "examples": true, "test/mutants": true}
	return filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		target := filepath.Join(to, name)
		switch {
		case left[filepath.ToSlash(name)] && entry.IsDir():
			return fs.SkipDir
		case entry.IsDir():
			return os.MkdirAll(target, 0o755)
		case !entry.Type().IsRegular() || name == ".git":
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(target, text, 0o644)
	})
}
