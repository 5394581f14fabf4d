// Flat checks that a service can run on the library for months: that nothing grows with the number of operations.
//
//	go run ./tools/flat [-for 5m] [-rate 50] [-run regexp]
//
// Each scenario has a process and servers of its own, with their default configuration. Two managers use all features on
// ever new keys. Flat compares heap, goroutines, connections, channels, keys and log lines after N and 10 N operations.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"sync"
	"time"
)

func main() {
	total := flag.Duration("for", 5*time.Minute, "how long the 10 N operations take; an outage needs 30 s for N")
	rate := flag.Int("rate", 50, "operations a second")
	pattern := flag.String("run", "", "the scenarios to run")
	child := flag.String("child", "", "run this scenario in this process")
	flag.Parse()
	var err error
	switch n := int(total.Seconds()) * *rate / 10; {
	case n < 1:
		err = errors.New("-for and -rate leave no operations")
	case *child != "":
		err = scenarios[*child].run(*child, n, *rate)
	default:
		err = runAll(*pattern, *total)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "flat:", err)
		os.Exit(1)
	}
}

// runAll runs the chosen scenarios at the same time.
func runAll(pattern string, total time.Duration) error {
	chosen, err := regexp.Compile(pattern)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*total+5*time.Minute)
	defer cancel()
	var children sync.WaitGroup
	failures, ran := make(chan error, len(scenarios)), 0
	for name := range scenarios {
		if !chosen.MatchString(name) {
			continue
		}
		ran++
		children.Go(func() {
			out, err := exec.CommandContext(ctx, os.Args[0], append(os.Args[1:len(os.Args):len(os.Args)], "-child", name)...).CombinedOutput()
			fmt.Print(string(out))
			if err != nil {
				failures <- fmt.Errorf("%s: %w", name, err)
			}
		})
	}
	children.Wait()
	close(failures)
	if ran == 0 {
		return fmt.Errorf("no scenario matches %q", pattern)
	}
	for failure := range failures {
		err = errors.Join(err, failure)
	}
	return err
}
