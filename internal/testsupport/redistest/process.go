package redistest

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"testing"
)

const (
	// instanceOf has a process of a test be an instance of a service, with the Redis at that
	// address.
	instanceOf = "REDISLOCK_TEST_INSTANCE_OF"

	// rounds is how often tests with processes do what they do.
	rounds = "REDISLOCK_TEST_ROUNDS"
)

// Main is for TestMain of a package whose tests start processes. In such a process it
// runs serve instead of the tests: an instance of a service with the Redis at addr, which reads
// lines of the test and answers with lines, until there are no more.
func Main(m *testing.M, serve func(addr string, in *bufio.Scanner, out io.Writer) error) {
	addr := os.Getenv(instanceOf)
	if addr == "" {
		os.Exit(m.Run())
	}
	if err := serve(addr, bufio.NewScanner(os.Stdin), os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// A Process is an instance of a service in a process of its own.
type Process struct {
	t   testing.TB
	in  io.WriteCloser
	out *bufio.Scanner
	cmd *exec.Cmd
}

// StartProcess starts a process of the serve that was given to Main, with this server. It ends
// with the test, which fails if serve does.
func (s *Server) StartProcess() *Process {
	s.t.Helper()
	path, err := os.Executable()
	must(s.t, err)
	cmd := exec.Command(path)
	cmd.Env = append(os.Environ(), instanceOf+"="+s.Addr)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	must(s.t, err)
	out, err := cmd.StdoutPipe()
	must(s.t, err)
	must(s.t, cmd.Start())
	p := &Process{s.t, in, bufio.NewScanner(out), cmd}
	s.t.Cleanup(func() {
		_ = in.Close()
		_, _ = io.Copy(io.Discard, out) // of a test that has failed it may still have much to say
		if err := cmd.Wait(); err != nil {
			s.t.Errorf("an instance has failed: %v", err)
		}
	})
	return p
}

// Tell sends the process a line.
func (p *Process) Tell(line any) {
	p.t.Helper()
	_, err := fmt.Fprintln(p.in, line)
	must(p.t, err)
}

// Hear waits for the next line of the process.
func (p *Process) Hear() string {
	p.t.Helper()
	if !p.out.Scan() {
		p.t.Fatalf("the process has ended: %v", p.out.Err())
	}
	return p.out.Text()
}

// Sum sends all processes a line at a time, and returns the sum of the numbers that they answer.
func Sum(all []*Process, line any) (sum int) {
	for _, p := range all {
		p.Tell(line)
	}
	for _, p := range all {
		n, err := strconv.Atoi(p.Hear())
		must(p.t, err)
		sum += n
	}
	return sum
}

// Rounds returns how often a test with processes does what it does: a few times, or as often as
// REDISLOCK_TEST_ROUNDS says.
func Rounds(t testing.TB, few int) int {
	t.Helper()
	many := os.Getenv(rounds)
	if many == "" {
		return few
	}
	n, err := strconv.Atoi(many)
	must(t, err)
	return n
}
