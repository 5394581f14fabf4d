// Cross checks that modules, with their tests, would compile for other systems.
//
//	go run ./tools/cross [-vet] GOOS/GOARCH=FOLDER...
//
// It checks types in the source, which takes seconds. With -vet it runs go vet instead, which finds more, but first
// compiles every dependency for each system.
package main

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

func main() {
	useVet := flag.Bool("vet", false, "run go vet")
	flag.Parse()
	check := newChecker().check
	if *useVet {
		check = vet
	}
	status := 0
	for _, arg := range flag.Args() {
		system, dir, _ := strings.Cut(arg, "=")
		goos, goarch, _ := strings.Cut(system, "/")
		if goos == "" || goarch == "" || dir == "" {
			fmt.Fprintf(os.Stderr, "cross: %q is not GOOS/GOARCH=FOLDER\n", arg)
			os.Exit(2)
		}
		if err := check(target{goos, goarch, dir}); err != nil {
			fmt.Fprintf(os.Stderr, "%s fails for %s:\n%v\n", dir, system, err)
			status = 1
		}
	}
	os.Exit(status)
}

// A target is a module on a system.
type target struct{ goos, goarch, dir string }

// run runs the go command on all packages of the target, and returns its output.
func (t target) run(args ...string) ([]byte, error) {
	cmd := exec.Command("go", append(args, "-tags=invariants", "./...")...)
	cmd.Dir, cmd.Stderr = t.dir, os.Stderr
	cmd.Env = append(cmd.Environ(), "GOOS="+t.goos, "GOARCH="+t.goarch, "CGO_ENABLED=0")
	return cmd.Output()
}

func vet(t target) error {
	_, err := t.run("vet")
	return err
}
