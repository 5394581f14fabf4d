package redistest

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"
)

// A Program is the first Go program of a README, compiled.
type Program struct {
	t    testing.TB
	path string
}

// support is added to each program. Its functions take the place of fixed addresses.
const support = `package main

import (
	"fmt"
	"net"
	"os"
)

func redisAddr() string { return os.Getenv("TEST_REDIS") }

func listener() net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	fmt.Printf("listens on %s\n", l.Addr())
	return l
}
`

var (
	goBlock      = regexp.MustCompile("(?s)```go\n(.*?)```")
	fixedAddress = regexp.MustCompile(`"[\w.]*:\d{4,5}"`)
	addresses    = strings.NewReplacer(
		`"redis:6379"`, "redisAddr()", `"localhost:6379"`, "redisAddr()",
		`http.ListenAndServe(":8080",`, "http.Serve(listener(),", `.Listen(":8080")`, ".Listener(listener())",
	)
)

// BuildReadme compiles the program of a page, in the module of the test. The program uses the Redis that Start names,
// and listens on a free port. changes are pairs of a text in the program and its replacement.
func BuildReadme(t testing.TB, page string, changes ...string) *Program {
	t.Helper()
	if testing.Short() {
		t.Skip("builds a program, which is too slow for -short")
	}
	NeedServer(t) // before the time for a build is spent
	text, err := os.ReadFile(page)
	must(t, err)
	block := goBlock.FindSubmatch(text)
	if block == nil {
		t.Fatalf("%s has no program", page)
	}
	source := addresses.Replace(string(block[1]))
	for i := 0; i < len(changes); i += 2 {
		if !strings.Contains(source, changes[i]) {
			t.Fatalf("the program of %s does not contain %s", page, changes[i])
		}
		source = strings.ReplaceAll(source, changes[i], changes[i+1])
	}
	if address := fixedAddress.FindString(source); address != "" {
		t.Fatalf("the program of %s would use the address %s", page, address)
	}
	dir := t.TempDir()
	p := &Program{t, filepath.Join(dir, "program")}
	args := append([]string{"build", "-ldflags=-s -w", "-o", p.path}, BuildFlags()...)
	for name, text := range map[string]string{"main.go": source, "support.go": support} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		args = append(args, filepath.Join(dir, name))
	}
	if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return p
}

// BuildFlags returns the flags with which the go command builds as it has built this test, and so compiles nothing twice.
func BuildFlags() (flags []string) {
	if build, ok := debug.ReadBuildInfo(); ok {
		for _, setting := range build.Settings {
			if setting.Key == "-race" || setting.Key == "-tags" {
				flags = append(flags, setting.Key+"="+setting.Value)
			}
		}
	}
	return flags
}

// maxRun is how long a program may run. Only one that hangs takes so long.
const maxRun = 3 * time.Minute

// A Run is a process of a Program. It is killed when the test ends.
type Run struct {
	t     testing.TB
	cmd   *exec.Cmd
	ended chan struct{}
	err   error // set before ended is closed

	mu     sync.Mutex
	output bytes.Buffer
}

// Start runs the program in dir, with the Redis at addr and further environment variables. It runs in strict FIPS 140
// mode, where all that works otherwise has to work too.
func (p *Program) Start(addr, dir string, env ...string) *Run {
	p.t.Helper()
	ctx, kill := context.WithTimeout(context.Background(), maxRun)
	r := &Run{t: p.t, cmd: exec.CommandContext(ctx, p.path), ended: make(chan struct{})}
	r.cmd.Env = append(append(os.Environ(), "TEST_REDIS="+addr, "GODEBUG=fips140=only", "GORACE=atexit_sleep_ms=0"), env...)
	r.cmd.Dir, r.cmd.Stdout, r.cmd.Stderr = dir, r, r
	p.t.Cleanup(kill)
	must(p.t, r.cmd.Start())
	go func() {
		r.err = r.cmd.Wait()
		close(r.ended)
	}()
	p.t.Cleanup(func() {
		kill()
		<-r.ended
	})
	return r
}

// StartFive starts five processes at once, as Start does.
func (p *Program) StartFive(addr, dir string, env ...string) (runs []*Run) {
	p.t.Helper()
	for range 5 {
		runs = append(runs, p.Start(addr, dir, env...))
	}
	return runs
}

// Write records the output of the process.
func (r *Run) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.output.Write(p)
}

// Output returns what the processes have printed so far.
func Output(runs ...*Run) (text string) {
	for _, r := range runs {
		r.mu.Lock()
		text += r.output.String()
		r.mu.Unlock()
	}
	return text
}

// Await returns when the processes together have printed the text n times. It fails the test if one of them ends first.
func Await(text string, n int, runs ...*Run) {
	for ; ; time.Sleep(10 * time.Millisecond) {
		var ended *Run
		for _, r := range runs {
			select {
			case <-r.ended:
				ended = r
			default:
			}
		}
		if strings.Count(Output(runs...), text) >= n {
			return
		}
		if ended != nil {
			ended.t.Helper()
			ended.t.Fatalf("a process has ended before %q was printed %d times: %v\n%s", text, n, ended.err, Output(ended))
		}
	}
}

// URL waits until the process listens, and returns its address.
func (r *Run) URL() string {
	r.t.Helper()
	const announcement = "listens on "
	Await(announcement, 1, r)
	_, rest, _ := strings.Cut(Output(r), announcement)
	return "http://" + strings.Fields(rest)[0]
}

// Signal sends the process a signal.
func (r *Run) Signal(signal os.Signal) {
	r.t.Helper()
	must(r.t, r.cmd.Process.Signal(signal))
}

// Wait waits for the process to end. Its error includes the output.
func (r *Run) Wait() error {
	if <-r.ended; r.err != nil {
		return fmt.Errorf("%w\n%s", r.err, Output(r))
	}
	return nil
}
