package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/test/tools/page"
)

// round is how long the chaos run takes at a time: it finds violations only at its end.
const round = 15 * time.Second

// underChaos returns the mutants that name a fault, and has the chaos run copied for them.
func underChaos(mutants []*mutant) ([]*mutant, error) {
	mutants = slices.DeleteFunc(mutants, func(m *mutant) bool { return m.fault == "" })
	if len(mutants) == 0 {
		return nil, errors.New(`no mutant of that name has a line "chaos: "`)
	}
	for _, m := range mutants {
		m.pkg = "test/chaos"
	}
	return mutants, nil
}

// hunt injects the fault that a mutant names, in rounds with the seeds 1, 2, 3 and so on,
// until a guarantee is violated. Then the unbroken library has to pass the same rounds.
func (b *bench) hunt(ctx context.Context, m *mutant, undo func() error) (r result) {
	broken, err := b.build(ctx, "broken")
	if err != nil {
		return result{err: err}
	}
	limited, cancel := context.WithTimeout(ctx, b.chaos)
	defer cancel()
	began, seed := time.Now(), 0
	for r.caughtBy == "" {
		seed++
		r.output, err = b.attack(limited, broken, m.fault, seed)
		r.caughtBy = strings.TrimSpace(violated.FindString(r.output))
		switch {
		case r.caughtBy != "":
		case limited.Err() != nil:
			r.err = fmt.Errorf("%w %v of %s", errSurvived, b.chaos, m.fault)
			return r
		case err != nil:
			r.err = fmt.Errorf("no guarantee is violated, but: %w", err)
			return r
		}
	}
	r.caughtBy = fmt.Sprintf("%.0f s: %s", time.Since(began).Seconds(), r.caughtBy)
	if err := undo(); err != nil {
		return result{err: err}
	}
	unbroken, err := b.build(ctx, "unbroken")
	if err != nil {
		return result{err: err}
	}
	for ; seed > 0; seed-- {
		if output, err := b.attack(ctx, unbroken, m.fault, seed); err != nil {
			return result{err: fmt.Errorf("the unbroken library fails as well, with seed %d: %w", seed, err), output: output}
		}
	}
	return r
}

// violated finds the first violation of a guarantee that the chaos run tells of.
var violated = regexp.MustCompile(`(?m)^  G\d+ .*$`)

// build builds the chaos run with the library as it is on the bench.
func (b *bench) build(ctx context.Context, name string) (string, error) {
	binary := filepath.Join(b.root, name)
	cmd := exec.CommandContext(ctx, "go", "build", "-tags=invariants", "-ldflags=-s -w", "-o", binary, "./chaos")
	cmd.Dir = filepath.Join(b.root, "test")
	if output, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("does not compile: %w\n%s", err, output)
	}
	return binary, nil
}

// attack runs one round.
func (b *bench) attack(ctx context.Context, binary, fault string, seed int) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, allLimit)
	defer cancel()
	logs := filepath.Join(b.root, "logs") // else they are kept of all that fail
	if err := os.RemoveAll(logs); err != nil {
		return "", err
	}
	cmd := exec.CommandContext(ctx, binary, "-for", round.String(), "-fault", fault, "-seed", fmt.Sprint(seed), "-keep", logs)
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	cmd.WaitDelay = time.Second
	err := cmd.Run()
	return output.String(), errors.Join(err, ctx.Err())
}

// writeTable writes what the chaos run found into a page.
func writeTable(path string, mutants []*mutant, results []result) error {
	var b strings.Builder
	b.WriteString("| planted | fault | found | after |\n| --- | --- | --- | ---: |\n")
	for i, m := range mutants {
		seconds, violation, _ := strings.Cut(results[i].caughtBy, ": ")
		guarantee, _, _ := strings.Cut(violation, " ")
		fmt.Fprintf(&b, "| %s | %s | %s | %s |\n", m.breaks, strings.Trim(m.fault, "^$"), guarantee, seconds)
	}
	return page.Write(path, "make planted", b.String())
}
