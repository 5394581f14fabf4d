package redistest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/testsupport/platform"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
)

// Server is a redis-server of the test's own.
type Server struct {
	Addr string

	t      testing.TB
	server *redisserver.Server
}

// Start starts a redis-server without persistence. args are further arguments of
// redis-server, such as "--appendonly", "yes".
func Start(t testing.TB, args ...string) *Server {
	t.Helper()
	NeedServer(t)
	watch(t)
	server, err := redisserver.Start(redisserver.Options{Dir: t.TempDir(), Args: args})
	must(t, err)
	t.Cleanup(server.Kill)
	return &Server{t: t, server: server, Addr: server.Addr}
}

// required names an environment variable. make and CI set it, so that they cannot pass by skipping tests.
const required = "REDISLOCK_TEST_REQUIRE_REDIS"

// NeedServer skips the test if redis-server is not installed, or fails it if REDISLOCK_TEST_REQUIRE_REDIS is set.
func NeedServer(t testing.TB) {
	t.Helper()
	err := redisserver.CheckInstalled()
	if err != nil && os.Getenv(required) == "" {
		t.Skip(err)
	}
	must(t, err)
}

// limit is for a test that uses a server, on a machine ever so busy. It also covers the time that the test's parallel
// subtests wait for their turn: the suite of all topologies takes seven minutes on two slow cores.
const limit = 15 * time.Minute

// watch ends the process if the test hangs, and shows where all goroutines are.
func watch(t testing.TB) {
	if _, ok := t.(*testing.T); !ok {
		return // a benchmark takes as long as it is told to
	}
	timer := time.AfterFunc(limit, func() {
		debug.SetTraceback("all")
		panic(fmt.Sprintf("test timed out: %s has run for %v", t.Name(), limit))
	})
	t.Cleanup(func() { timer.Stop() })
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// mustIfSupported is must, but skips the test if this system cannot do what was asked.
func mustIfSupported(t testing.TB, err error) {
	t.Helper()
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip(err)
	}
	must(t, err)
}

// Run starts the server again, on the same address, after Kill.
func (s *Server) Run() {
	s.t.Helper()
	must(s.t, s.server.Run())
}

// Kill ends the server as kill -9 does, and waits until it is gone.
func (s *Server) Kill() { s.server.Kill() }

// Freeze stops the server in its tracks, its connections open, until Thaw. On Windows it skips the test.
func (s *Server) Freeze() {
	s.t.Helper()
	mustIfSupported(s.t, s.server.Freeze())
}

// Thaw ends Freeze.
func (s *Server) Thaw() {
	s.t.Helper()
	must(s.t, s.server.Thaw())
}

// Stop sends SIGSTOP, and returns when the process has stopped. On Windows it skips the test.
func Stop(t testing.TB, process *os.Process) {
	t.Helper()
	mustIfSupported(t, platform.Stop(process))
}

// Client returns a client of the server that is closed with the test. change, if
// not nil, may change its options.
func (s *Server) Client(change func(*redis.Options)) *redis.Client {
	options := &redis.Options{Addr: s.Addr}
	if change != nil {
		change(options)
	}
	client := redis.NewClient(options)
	s.t.Cleanup(Closer(client))
	return client
}

// Stat returns a number that INFO names, such as total_commands_processed.
func (s *Server) Stat(client *redis.Client, name string) int64 {
	s.t.Helper()
	values, err := client.InfoMap(context.Background()).Result()
	must(s.t, err)
	for _, section := range values {
		if text, ok := section[name]; ok {
			var n int64
			_, err := fmt.Sscan(text, &n)
			must(s.t, err)
			return n
		}
	}
	s.t.Fatalf("INFO has no %s", name)
	return 0
}
