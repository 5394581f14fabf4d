package faults

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// What passes, and what does not: who waits in the line outlives what may pass, a
// release goes on until the lease ends, a call from the start is told after a while;
// and nobody waits for what cannot pass.

// A refusal is a hook of a client: while it is set, scripts are answered so, and
// plain commands as Redis would.
type refusal struct {
	scripts, plain atomic.Pointer[harness.ErrorReply]
}

func (r *refusal) set(scripts, plain harness.ErrorReply) {
	r.scripts.Store(&scripts)
	r.plain.Store(&plain)
}

func (r *refusal) end() {
	r.scripts.Store(nil)
	r.plain.Store(nil)
}

func (r *refusal) pass(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
	scripts, plain := r.scripts.Load(), r.plain.Load()
	if harness.IsGreeting(cmds) || scripts == nil || plain == nil {
		return next(ctx, cmds)
	}
	harness.AsIfWritten(cmds)
	for _, cmd := range cmds {
		switch cmd.Name() {
		case "eval", "evalsha":
			cmd.SetErr(*scripts)
		default:
			cmd.SetErr(*plain)
		}
	}
	return cmds[0].Err()
}

func newRefusal(b *harness.Bubble) *refusal {
	r := new(refusal)
	b.AddHook(harness.PipelineHook(r.pass))
	return r
}

// Redis 6.2 wraps what a command in a script is refused with. That changes nothing for
// a waiter, for a release and for an extension.
func TestWrappedScriptErrorsOfRedis62AreRetried(t *testing.T) {
	harness.SkipIfShort(t)
	const raised = "ERR Error running script (call to f_c664a3bf70bd1d45c4284ffebb65a6f2299bfc9f): " +
		"@user_script:58: @user_script: 58: -%s  "
	const returned = "@user_script: 31: -%s  "
	for _, refused := range []string{
		"READONLY You can't write against a read only replica.",
		"NOREPLICAS Not enough good replicas to write.",
		"MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk.",
		"BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
	} {
		word, _, _ := strings.Cut(refused, " ")
		for name, form := range map[string]string{"raised": raised, "returned": returned, "as 7.0 does": "%s"} {
			t.Run(word+"/"+name, func(t *testing.T) {
				harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
					r := newRefusal(b)
					simple := harness.Acquire(t, b.Manager, "simple", time.Minute)
					queued := harness.Acquire(t, b.Manager, "queued", time.Minute)
					extended := harness.Acquire(t, b.Manager, "extended", 10*time.Second)
					waiter := b.Manager.Lock(ctx, "queued", time.Minute)
					synctest.Wait()

					r.set(harness.ErrorReply(fmt.Sprintf(form, refused)), harness.ErrorReply(refused))
					time.AfterFunc(3*time.Second, r.end)
					unlocked := make(chan error, 2)
					go func() { unlocked <- simple.Unlock() }()
					go func() { unlocked <- queued.Unlock() }()
					require.NoError(t, extended.Extend(ctx, time.Minute), "an extension")
					require.Greater(t, time.Until(extended.ValidUntil()), 50*time.Second)
					require.NoError(t, <-unlocked, "a release")
					require.NoError(t, <-unlocked, "a release")
					require.NoError(t, waiter.Wait().Err, "a waiter")
					require.NoError(t, waiter.Unlock())
					require.NoError(t, extended.Unlock())
					require.False(t, b.Server.Exists("simple"))
				})
			})
		}
	}
}

// Under an address that leads to a read-only replica for ever, a call ends, and the log
// tells why it takes so long.
func TestEndpointThatIsReadOnly(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var log harness.LogBuffer
		m, err := redislock.NewLockManager(b.Client, redislock.WithLogger(log.Logger()))
		require.NoError(t, err)
		defer func() { require.NoError(t, m.Close()) }()
		r := newRefusal(b)
		r.set(harness.ReadOnly, harness.ReadOnly)
		bounded := func(most time.Duration, call func() error) {
			t.Helper()
			start := time.Now()
			err := call()
			require.ErrorContains(t, err, "READONLY")
			require.ErrorContains(t, err, "replica, which has not become a master")
			require.LessOrEqual(t, time.Since(start), most+500*time.Millisecond) // between two attempts
		}
		bounded(time.Second, func() error {
			_, err := m.TryLock(ctx, "key", time.Second)
			return err
		})
		require.Empty(t, log.String())
		bounded(5*time.Second, func() error {
			_, err := m.TryLock(ctx, "key", time.Hour)
			return err
		})
		bounded(10*time.Second, func() error { return m.Lock(ctx, "key", time.Hour).Wait().Err })
		require.Equal(t, 1, strings.Count(log.String(), "requests are not served"))
		require.Contains(t, log.String(), "READONLY")
		require.Contains(t, log.String(), "becomes a master")
	})
}

// One who stands in the line was there before it became one.
func TestWaiterSurvivesALongFailover(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Manager, "key", 10*time.Second)
		waiter := b.Manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		r := newRefusal(b)
		r.set(harness.ReadOnly, harness.ReadOnly)
		time.Sleep(time.Minute)
		require.ErrorIs(t, holder.Err(), redislock.ErrLost)
		r.end()
		require.NoError(t, waiter.Wait().Err)
		require.NoError(t, waiter.Unlock())
		_ = holder.Unlock()
	})
}

// The client is closed before the manager. That cannot pass: all end at once, with an
// error that says so.
func TestClosedClientFailsAllCalls(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var log harness.LogBuffer
		m, err := redislock.NewLockManager(b.Client, redislock.WithLogger(log.Logger()))
		require.NoError(t, err)
		held := harness.Acquire(t, m, "key", time.Hour)
		renewed := harness.Acquire(t, m, "renewed", 3*time.Second, redislock.WithAutoRenew(time.Hour))
		waiters := []*redislock.Lock{m.Lock(ctx, "key", time.Hour), m.Lock(ctx, "key", time.Hour), m.Lock(ctx, "renewed", time.Hour)}
		synctest.Wait()

		start := time.Now()
		require.NoError(t, b.Client.Close())
		for _, l := range waiters {
			require.ErrorIs(t, l.Wait().Err, redis.ErrClosed)
		}
		require.Less(t, time.Since(start), 2*time.Second, "they have waited for a lease to end")
		_, err = m.TryLock(ctx, "other", time.Hour)
		require.ErrorIs(t, err, redis.ErrClosed)
		require.ErrorIs(t, m.Lock(ctx, "key", time.Hour).Wait().Err, redis.ErrClosed)
		require.ErrorIs(t, held.Unlock(), redis.ErrClosed)
		require.Less(t, time.Since(start), 2*time.Second)
		<-renewed.Done()
		require.ErrorIs(t, renewed.Err(), redislock.ErrLost)
		require.ErrorIs(t, renewed.Err(), redis.ErrClosed, "why it was not renewed")
		require.Less(t, time.Since(start), 4*time.Second)

		start = time.Now()
		require.NoError(t, m.Close())
		require.Zero(t, time.Since(start), "Close takes its time")
		synctest.Wait() // for those that are on their last instruction
		require.Equal(t, 1, strings.Count(log.String(), "client was closed"))
		require.NotContains(t, log.String(), "giving back")
		require.LessOrEqual(t, strings.Count(log.String(), "\n"), 6, log.String())

		b.Client = redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"}) // for the bubble's end
	})
}

// Those who wait notice it although nothing is to be sent for an hour.
func TestWaitersDetectAClosedClient(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, err := redislock.NewLockManager(b.Client)
		require.NoError(t, err)
		held := harness.Acquire(t, m, "key", time.Hour)
		waiter := m.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		start := time.Now()
		require.NoError(t, b.Client.Close())
		require.ErrorIs(t, waiter.Wait().Err, redis.ErrClosed)
		require.Less(t, time.Since(start), 2*time.Second, "it has waited for the lease to end")
		require.ErrorIs(t, held.Unlock(), redis.ErrClosed)
		require.NoError(t, m.Close())

		b.Client = redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"}) // for the bubble's end
	})
}

// go-redis also says that it is closed if a failover closes a connection during its handshake.
func TestClosedConnectionIsNoClosedClient(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var closed atomic.Bool // the next request finds its connection closed
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if harness.IsGreeting(cmds) || !closed.Swap(false) {
				return next(ctx, cmds)
			}
			return harness.FailAll(cmds, redis.ErrClosed)
		}))
		renewed := harness.Acquire(t, b.Manager, "key", 3*time.Second, redislock.WithAutoRenew(time.Hour))
		waiter := b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()

		closed.Store(true)
		require.NoError(t, harness.Acquire(t, b.Manager, "other", time.Hour).Unlock())
		require.False(t, closed.Load())

		// The second try fails too, in another way, and go-redis leaves the first error on the commands.
		time.Sleep(100 * time.Millisecond)
		closed.Store(true)
		key := "third"
		b.Loses.Store(&key)
		require.NoError(t, harness.Acquire(t, b.Manager, key, time.Hour).Unlock())
		require.Nil(t, b.Loses.Load())

		time.Sleep(10 * time.Second)
		require.NoError(t, renewed.Unlock())
		require.NoError(t, waiter.Wait().Err)
		require.NoError(t, waiter.Unlock())
	})
}

// In a cluster the client closes the connections to a server that has left it, too.
// Only the cluster's client itself knows.
func TestClosedClusterClientFailsAllCalls(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	client := c.Client(nil)
	var closed atomic.Int32 // how many more pipelines find their node's client closed
	isExtension := func(cmd redis.Cmder) bool { return harness.IsScript(cmd, "extend.lua") }
	client.OnNewNode(func(node *redis.Client) {
		node.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if !slices.ContainsFunc(cmds, isExtension) || closed.Add(-1) < 0 {
				return next(ctx, cmds)
			}
			return harness.FailAll(cmds, redis.ErrClosed)
		}))
	})
	m := harness.NewManager(t, client)
	holder := harness.Acquire(t, m, "key", time.Hour)
	waiter := m.Lock(ctx, "key", time.Hour)
	harness.Eventually(t, "stands in the line", func() bool { return client.ZCard(ctx, "redislock:queue:{key}").Val() == 1 })

	closed.Store(2) // the first refusal is not believed
	require.NoError(t, holder.Extend(ctx, 2*time.Hour), "to the server that has the key now")
	require.Negative(t, closed.Load())

	_ = client.Close()
	require.ErrorIs(t, harness.Soon(t, waiter).Err, redis.ErrClosed)
	require.ErrorIs(t, holder.Unlock(), redis.ErrClosed)
}

// Of a quorum a majority is enough, and without one there is nothing to wait for.
func TestQuorumOfClientsThatAreClosed(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	clients := ns.Clients()
	m := harness.NewQuorum(t, clients)
	holder := harness.Acquire(t, m, "key", time.Hour)
	harness.Eventually(t, "all nodes have it", func() bool { return ns.Holders("key", holder.Value()) == 3 })
	_ = clients[0].Close()
	require.NoError(t, clients[2].Set(ctx, "split", "foreign", time.Hour).Err())
	_, err := m.TryLock(ctx, "split", time.Hour) // the others disagree, so the manager has to notice the closed one
	require.Error(t, err)
	waiter := m.Lock(ctx, "key", time.Hour)
	require.NoError(t, holder.Unlock())
	require.NoError(t, harness.Soon(t, waiter).Err)
	next := m.Lock(ctx, "key", time.Hour)
	_ = clients[1].Close()
	require.ErrorIs(t, harness.Soon(t, next).Err, redis.ErrClosed)
	require.ErrorIs(t, harness.Soon(t, m.Lock(ctx, "other", time.Hour)).Err, redis.ErrClosed)
	require.NoError(t, waiter.Unlock(), "the first never had it, and the third has released it")
}

// Whatever hinders the client from setting up a connection, it is no answer to the
// request: not to a release, which goes on, nor to one who stands in the line; and
// calls that fail leave nothing.
func TestConnectionSetupFailures(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	for name, refused := range map[string]error{
		"password":           harness.ErrorReply("WRONGPASS invalid username-password pair or user is disabled."),
		"no password":        harness.ErrorReply("NOAUTH Authentication required."),
		"database":           harness.ErrorReply("ERR DB index is out of range"),
		"permission":         harness.ErrorReply("NOPERM User u has no permissions to run the 'select' command"),
		"no value":           redis.Nil,
		"a script":           harness.ErrorReply("NOSCRIPT No matching script."),
		"another server":     harness.ErrorReply("MOVED 1 127.0.0.1:1"),
		"denied by a client": errors.New("too many failures of late"),
	} {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t)
			var hindered atomic.Bool
			client := server.Client(func(o *redis.Options) {
				o.OnConnect = func(context.Context, *redis.Conn) error {
					if hindered.Load() {
						return refused
					}
					return nil
				}
			})
			client.AddHook(harness.Tracing(t))
			admin := server.Client(nil)
			m := harness.NewManager(t, client)
			held := harness.Acquire(t, m, "key", time.Hour)
			waiter := m.Lock(ctx, "key", time.Hour)
			harness.AwaitWaiters(t, admin, "key", 1)

			hindered.Store(true)
			for _, of := range []string{"normal", "pubsub"} {
				require.NoError(t, admin.Do(ctx, "client", "kill", "type", of, "skipme", "yes").Err())
			}
			require.ErrorIs(t, held.Unlock(), refused)
			_, err := m.TryLock(ctx, "other", time.Hour)
			require.ErrorIs(t, err, refused)
			require.ErrorIs(t, harness.Soon(t, m.Lock(ctx, "other", time.Hour)).Err, refused)
			require.NoError(t, waiter.Err())

			hindered.Store(false)
			harness.Serve(t, waiter)
			harness.RequireClean(t, admin)
		})
	}
}

// The password changes, connections are renewed, and the application knows the new one
// later.
func TestPasswordThatChanges(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	server := redistest.Start(t)
	admin := server.Client(nil)
	require.NoError(t, admin.Do(ctx, "acl", "setuser", "locker", "on", ">old", "~*", "&*", "+@all").Err())
	var password atomic.Value
	password.Store("old")
	m := harness.NewManager(t, server.Client(func(o *redis.Options) {
		o.CredentialsProvider = func() (string, string) { return "locker", password.Load().(string) }
	}))
	held := harness.Acquire(t, m, "key", time.Hour)
	waiter := m.Lock(ctx, "key", time.Hour)
	harness.AwaitWaiters(t, admin, "key", 1)

	require.NoError(t, admin.Do(ctx, "acl", "setuser", "locker", "<old", ">new").Err())
	require.NoError(t, admin.Do(ctx, "client", "kill", "user", "locker").Err())
	require.ErrorContains(t, held.Unlock(), "WRONGPASS")
	_, err := m.TryLock(ctx, "other", time.Hour)
	require.ErrorContains(t, err, "WRONGPASS")
	require.NoError(t, waiter.Err())

	password.Store("new")
	harness.Serve(t, waiter)
	harness.RequireClean(t, admin)
}

// While a script runs for long, Redis answers everything with BUSY, the subscription's
// pings too. That is a sign of life: who stands in the line does not seem to have gone.
func TestBusyRedisDoesNotEndTheSubscription(t *testing.T) {
	harness.SkipIfShort(t)
	for name, said := range map[string]string{
		"BUSY":                "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
		"MISCONF":             "MISCONF Errors writing to the AOF file: No space left on device",
		"ping is not allowed": "NOPERM User u has no permissions to run the 'ping' command",
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				holder := harness.Acquire(t, b.Manager, "key", time.Hour)
				waiter := b.Manager.Lock(ctx, "key", time.Hour)
				time.Sleep(time.Second) // all is subscribed to
				ear := b.Ear.Load()
				var pings atomic.Int32
				b.Server.Server().SetPreHook(func(c *server.Peer, command string, args ...string) bool {
					if command == "PING" {
						pings.Add(1)
						c.WriteError(said)
					}
					return command == "PING"
				})
				time.Sleep(time.Minute)
				require.Greater(t, pings.Load(), int32(10))
				b.Server.Server().SetPreHook(nil)
				time.Sleep(time.Minute)
				require.Same(t, ear, b.Ear.Load(), "it has subscribed anew")
				require.Equal(t, 2, b.Server.PubSubNumSub("__keyspace@0__:key")["__keyspace@0__:key"], "for the holder and for the line")
				require.NoError(t, holder.Unlock())
				require.NoError(t, waiter.Wait().Err)
				require.NoError(t, waiter.Unlock())
			})
		})
	}
}

// A subscription that was refused with BUSY is asked for again.
func TestSubscriptionRefusedByABusyRedis(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Client.Set(ctx, "key", "another program", time.Hour).Err())
		waiter := b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		b.Server.SetError("BUSY Redis is busy running a script.")
		time.Sleep(5 * time.Second) // the line has stood still, and its key's events are asked for
		require.Zero(t, b.Server.PubSubNumSub("__keyspace@0__:key")["__keyspace@0__:key"])
		b.Server.SetError("")
		time.Sleep(time.Second)
		require.Equal(t, 1, b.Server.PubSubNumSub("__keyspace@0__:key")["__keyspace@0__:key"])
		require.NoError(t, b.Client.Del(ctx, "key").Err())
		require.NoError(t, waiter.Wait().Err)
		require.NoError(t, waiter.Unlock())
	})
}

// Where WAIT is forbidden nobody ever knows of the replicas.
func TestFailedWAITIsAnError(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, err := redislock.NewLockManager(b.Client, redislock.WithReplicas(1, time.Second))
		require.NoError(t, err)
		defer func() { require.NoError(t, m.Close()) }()
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			err := next(ctx, cmds)
			if last := cmds[len(cmds)-1]; last.Name() == "wait" {
				last.(interface{ SetVal(any) }).SetVal(nil)
				last.SetErr(harness.ErrorReply("NOPERM User u has no permissions to run the 'wait' command"))
			}
			return err
		}))
		r := m.Lock(ctx, "key", time.Hour).Wait()
		require.NotErrorIs(t, r.Err, redislock.ErrNotAcquired, "nobody else has the key")
		require.ErrorContains(t, r.Err, "WAIT")
		synctest.Wait()
		require.False(t, b.Server.Exists("key"))
	})
}
