package integration

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"
	lua "github.com/yuin/gopher-lua"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/redistest"
)

// TestMain lets the test binary serve as a process of its own that locks: a
// child, which does as it is told on its standard input.
func TestMain(m *testing.M) {
	if addr := os.Getenv("REDISLOCK_TEST_CHILD"); addr != "" {
		serveAsChild(addr)
		return
	}
	redis.SetLogger(&logging.VoidLogger{}) // of what fails on purpose
	// miniredis makes a new interpreter for each call of a script. With stacks of the default size, that is much of what
	// the tests cost. A script that needs more fails with "registry overflow" or "stack overflow".
	lua.RegistrySize, lua.CallStackSize = 512, 16
	go countStandstills()
	os.Exit(m.Run())
}

// serveAsChild obeys "lock N KEY TTL" and "unlock N", N being any name for the
// lock, and tells "held N TOKEN", "failed N ERROR", "released N ERROR" and, when
// it is no longer held, "done N ERROR". By "lead N KEY TTL" it campaigns, and tells "leads
// N TOKEN", and when that is over "resigns N ERROR".
func serveAsChild(addr string) {
	manager, err := redislock.NewLockManager(redis.NewClient(&redis.Options{Addr: addr}), redislock.WithDeadlockTimeout(deadlockTimeout))
	if err != nil {
		panic(err)
	}
	locks := make(map[string]*redislock.Lock)
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		words := strings.Fields(lines.Text())
		name := words[1]
		switch words[0] {
		case "lock":
			ttl, _ := time.ParseDuration(words[3])
			l := manager.Lock(ctx, words[2], ttl)
			locks[name] = l
			go func() {
				if r := l.Wait(); r.Err != nil {
					fmt.Println("failed", name, r.Err)
					return
				}
				fmt.Println("held", name, l.Token())
				<-l.Done()
				fmt.Println("done", name, l.Err())
			}()
		case "lead":
			ttl, _ := time.ParseDuration(words[3])
			go manager.Lead(ctx, words[2], ttl, func(ctx context.Context) error {
				fmt.Println("leads", name, redislock.FromContext(ctx).Token())
				<-ctx.Done()
				fmt.Println("resigns", name, context.Cause(ctx))
				return nil
			})
		case "work":
			var seed uint64
			var id, keys, ring int
			fmt.Sscan(strings.Join(words[1:], " "), &seed, &id, &keys, &ring)
			go func() {
				g := newGraph()
				g.work(manager, seed, id, keys, ring, deadlockTimeout/1000)
				text, _ := json.Marshal(g)
				fmt.Printf("worked %s %s\n", name, text)
			}()
		case "unlock":
			fmt.Println("released", name, locks[name].Unlock())
		}
	}
}

// A child is a process that locks.
type child struct {
	t    *testing.T
	cmd  *exec.Cmd
	in   io.Writer
	said chan string
}

func newChild(t *testing.T, server *redistest.Server) *child {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "REDISLOCK_TEST_CHILD="+server.Addr)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	c := &child{t: t, cmd: cmd, in: in, said: make(chan string, 100)}
	go func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			c.said <- lines.Text()
		}
	}()
	t.Cleanup(c.kill)
	return c
}

func (c *child) tell(format string, args ...any) {
	c.t.Helper()
	_, err := fmt.Fprintf(c.in, format+"\n", args...)
	require.NoError(c.t, err)
}

// hear waits for the child to say something that begins so.
func (c *child) hear(beginning string) string {
	c.t.Helper()
	line, _ := c.hearBefore(nil, beginning)
	return line
}

// hearBefore likewise, or until something else has happened.
func (c *child) hearBefore(other <-chan struct{}, beginning string) (line string, ok bool) {
	c.t.Helper()
	for timeout := time.After(patience); ; {
		select {
		case line := <-c.said:
			if strings.HasPrefix(line, beginning) {
				return line, true
			}
		case <-other:
			return "", false
		case <-timeout:
			hangs(c.t, fmt.Sprintf("the child does not say %q", beginning))
		}
	}
}

// kill is kill -9.
func (c *child) kill() {
	_ = c.cmd.Process.Kill()
	_ = c.cmd.Wait()
}

func (c *child) signal(s syscall.Signal) {
	c.t.Helper()
	require.NoError(c.t, c.cmd.Process.Signal(s))
}

// stop puts the process to sleep.
func (c *child) stop() { redistest.Stop(c.t, c.cmd.Process) }

// Processes share one line.
func TestOneLineForAllProcesses(t *testing.T) {
	server := redistest.Start(t)
	client := server.Client(nil)
	m := newManager(t, client)
	children := []*child{newChild(t, server), newChild(t, server), newChild(t, server)}
	holder := acquire(t, m, "key", time.Minute)
	const n = 12
	for i := range n {
		children[i%3].tell("lock %d key 1m", i)
		awaitWaiters(t, client, "key", i+1)
	}
	require.NoError(t, holder.Unlock())
	last := fmt.Sprint(holder.Token())
	for i := range n {
		token := strings.Fields(children[i%3].hear(fmt.Sprintf("held %d ", i)))[2]
		require.Greater(t, token, last) // as many digits
		last = token
		require.Equal(t, n-1-i, waiters(t, client, "key"))
		children[i%3].tell("unlock %d", i)
		children[i%3].hear(fmt.Sprintf("released %d <nil>", i))
	}
	requireClean(t, client)
}

// A holder that died is succeeded within milliseconds of its lease, whatever
// else has a TTL in the database: Redis's own expired events lag by many seconds
// then.
func TestKilledHolderIsSucceededWhenItsLeaseEnds(t *testing.T) {
	for _, others := range []int{0, 10_000} {
		t.Run(fmt.Sprint(others, " other keys with a TTL"), func(t *testing.T) {
			server := redistest.Start(t)
			client := server.Client(nil)
			pipe := client.Pipeline()
			for i := range others {
				pipe.Set(ctx, fmt.Sprint("other", i), "", time.Hour)
			}
			if others > 0 {
				_, err := pipe.Exec(ctx)
				require.NoError(t, err)
			}
			var late []time.Duration
			for range 3 {
				c := newChild(t, server)
				c.tell("lock a key 400ms")
				c.hear("held a")
				expires := time.Now().Add(client.PTTL(ctx, "key").Val())
				c.kill()
				m := newManager(t, client)
				waiter := m.Lock(ctx, "key", time.Minute)
				require.True(t, soon(t, waiter).OK())
				late = append(late, time.Since(expires))
				require.NoError(t, waiter.Unlock())
			}
			t.Logf("taken over %v after the expiry", late)
			// BenchmarkTakeOver measures it. Here it is enough that it is not the
			// event, which comes 18 s late, that tells of the expiry.
			require.Less(t, min(late[0], late[1], late[2]), time.Second)
		})
	}
}

// Redisson's fair lock: a dead waiter at the head of the line blocks it for
// 300 s (#1104, #2278, #2883, #3730, #4661, #6150).
func TestKilledWaitersAtTheHeadAreSkipped(t *testing.T) {
	server := redistest.Start(t)
	client := server.Client(nil)
	m := newManager(t, client)
	holder := acquire(t, m, "key", time.Minute)
	doomed := []*child{newChild(t, server), newChild(t, server)}
	for i := range 10 {
		doomed[i%2].tell("lock %d key 1h", i)
		awaitWaiters(t, client, "key", i+1)
	}
	alive := m.Lock(ctx, "key", time.Minute)
	awaitWaiters(t, client, "key", 11)
	for _, c := range doomed {
		c.kill()
	}
	eventually(t, "Redis sees them gone", func() bool {
		return client.Do(ctx, "pubsub", "numpat").Err() == nil && len(client.PubSubChannels(ctx, "redislock:grant:*").Val()) == 1
	})
	require.NoError(t, holder.Unlock())
	// By the same script: the living one is the holder now.
	require.Equal(t, alive.Value(), client.Get(ctx, "key").Val())
	serve(t, alive)
	requireClean(t, client)
}

// A line all of whose processes are gone goes as well.
func TestLineOfKilledProcessesIsForgotten(t *testing.T) {
	server := redistest.Start(t)
	client := server.Client(nil)
	require.NoError(t, client.Set(ctx, "key", "foreign", 30*time.Second).Err())
	c := newChild(t, server)
	c.tell("lock a key 1m")
	awaitWaiters(t, client, "key", 1)
	c.kill()
	require.NoError(t, client.PExpire(ctx, "key", time.Second).Err())
	k := protocol.KeysOf("key")
	for _, key := range []string{k.Queue, k.Shortest} {
		ttl := client.PTTL(ctx, key).Val()
		require.Positive(t, ttl, key)
		require.LessOrEqual(t, ttl, 91*time.Second, key)
	}
	m := newManager(t, client)
	l := acquire(t, m, "key", time.Minute)
	require.NoError(t, l.Unlock())
	requireClean(t, client)
}

// A waiter that was asleep when the lock was handed to it, and wakes after the
// lease, does not believe that it holds. It keeps its place: it comes next.
func TestWaiterAsleepAcrossItsGrant(t *testing.T) {
	server := redistest.Start(t)
	client := server.Client(nil)
	m := newManager(t, client)
	sleeper := newChild(t, server)
	withShortLease(t, func(ttl time.Duration) bool {
		holder := acquire(t, m, "key", time.Minute)
		sleeper.tell("lock %v key %v", ttl, ttl)
		awaitWaiters(t, client, "key", 1)
		behind := m.Lock(ctx, "key", time.Minute)
		last := m.Lock(ctx, "key", time.Minute)
		awaitWaiters(t, client, "key", 3)

		sleeper.stop()
		require.NoError(t, holder.Unlock())
		require.True(t, soon(t, behind).OK(), "the line goes on when the sleeper's lease has ended")
		sleeper.signal(syscall.SIGCONT)
		awaitWaiters(t, client, "key", 2) // back in the line
		time.Sleep(100 * time.Millisecond)
		for len(sleeper.said) > 0 {
			require.NotContains(t, <-sleeper.said, "held "+ttl.String(), "while another held the lock")
		}
		require.NoError(t, behind.Unlock())
		_, inTurn := sleeper.hearBefore(known(last), fmt.Sprintf("held %v ", ttl))
		if !inTurn { // the grant was long under way, or the sleeper was overtaken, which it is always then
			serve(t, last)
			sleeper.hear(fmt.Sprintf("held %v ", ttl))
		}
		sleeper.tell("unlock %v", ttl)
		released := sleeper.hear(fmt.Sprintf("released %v ", ttl))
		if inTurn {
			serve(t, last)
		}
		return inTurn && strings.HasSuffix(released, "<nil>")
	})
	requireClean(t, client)
}

// A holder that was asleep beyond its lease learns of the loss when it wakes, and
// leaves the next holder's lock alone. Redisson, redsync and redislock tell
// nobody (Redisson #4698, redsync #153, redislock #30).
func TestHolderAsleepBeyondItsLease(t *testing.T) {
	server := redistest.Start(t)
	client := server.Client(nil)
	m := newManager(t, client)
	sleeper := newChild(t, server)
	withShortLease(t, func(ttl time.Duration) bool {
		name := ttl.String()
		sleeper.tell("lock %s key %v", name, ttl)
		sleeper.hear("held " + name)
		sleeper.stop()
		asleep := client.Exists(ctx, "key").Val() == 1 // before it could know
		next := acquire(t, m, "key", time.Minute)
		sleeper.signal(syscall.SIGCONT)
		require.Contains(t, sleeper.hear("done "+name), redislock.ErrLost.Error())
		sleeper.tell("unlock %s", name)
		require.Contains(t, sleeper.hear("released "+name), redislock.ErrNotHeld.Error())
		require.Equal(t, next.Value(), client.Get(ctx, "key").Val())
		require.NoError(t, next.Err())
		require.NoError(t, next.Unlock())
		return asleep
	})
	requireClean(t, client)
}
