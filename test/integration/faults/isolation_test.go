package faults

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// These tests make one thing slow, and check that it holds up nothing else.

func TestExtensionsAndReleasesDoNotWaitForReplicas(t *testing.T) {
	harness.SkipIfShort(t)
	const timeout = 8 * time.Second
	b := &harness.Bubble{
		Own:     []redislock.Option{redislock.WithReplicas(1, timeout)},
		Wrapped: true, // so that the hook sees every pipeline
	}
	harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) {
		var down atomic.Bool
		var waits atomic.Int32
		b.AddHook(harness.ImitateWait(func() int64 {
			if !down.Load() {
				return 1
			}
			assert.LessOrEqual(t, waits.Add(1), int32(12), "the client's connections are used up")
			defer waits.Add(-1)
			time.Sleep(timeout)
			return 0
		}))
		renewed := harness.Acquire(t, b.Manager, "renewed", 3*time.Second, redislock.WithAutoRenew(redislock.UntilUnlock))
		var held []*redislock.Lock
		for i := range 20 {
			held = append(held, harness.Acquire(t, b.Manager, fmt.Sprint("held:", i), time.Hour))
		}

		down.Store(true)
		var failing []*redislock.Lock
		for _, l := range held {
			for range 5 {
				failing = append(failing, b.Manager.Lock(ctx, fmt.Sprint("order:", len(failing)), time.Minute))
				time.Sleep(200 * time.Millisecond)
			}
			harness.RequireTakesAtMost(t, 0, func() {
				require.NoError(t, l.Extend(ctx, time.Hour))
				require.NoError(t, l.Unlock())
			})
		}
		for _, l := range failing {
			require.ErrorContains(t, l.Wait().Err, "0 of 1 replicas confirmed it")
			require.LessOrEqual(t, l.Wait().Waited, 2*timeout)
		}
		require.NoError(t, renewed.Unlock())
	})
}

func TestCallsWaitOnlyForTheMasterOfTheirKey(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	cluster := redistest.StartCluster(t, 3, 0)
	holder, err := redislock.NewLockManager(cluster.Client(nil))
	require.NoError(t, err)
	defer holder.Close()
	masterOf := func(key string) string { return harness.SlotOwner(t, cluster, int(protocol.SlotOf(key))).Addr }
	entry, key := protocol.ManagerOf(inside.Of(holder).ID()), "key"
	for masterOf(key) == masterOf(entry) { // the holder's name is on the master that hangs, too
		key += "+"
	}
	far := "{" + entry + "}"

	client, hangs, goOn := cluster.Client(nil), make(chan struct{}, 10), make(chan struct{})
	client.AddHook(harness.ListingHook{PipelineHook: func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		if slices.ContainsFunc(cmds, func(cmd redis.Cmder) bool {
			return slices.Contains(cmd.Args(), any(far)) || slices.Contains(cmd.Args(), any(entry))
		}) {
			hangs <- struct{}{}
			<-goOn
		}
		return next(ctx, cmds)
	}})
	m, err := redislock.NewLockManager(client)
	require.NoError(t, err)
	defer m.Close()
	defer close(goOn)
	l := harness.Acquire(t, holder, key, time.Hour)
	go func() { _, _ = m.Inspect(ctx, far) }()
	harness.Receive(t, hangs)

	info, err := m.Inspect(ctx, key)
	require.NoError(t, err)
	require.NoError(t, m.Break(ctx, key, info.Holders[0].ID))
	require.Error(t, l.Extend(ctx, time.Hour))
}

func TestSubscriptionHonorsTheClientsDialTimeout(t *testing.T) {
	b := new(harness.Bubble)
	b.Options = func(o *redis.Options) {
		o.DialTimeout = 15 * time.Second
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			select {
			case <-time.After(6 * time.Second): // a slow name lookup
				return b.Dial(ctx, network, addr)
			case <-ctx.Done():
				return nil, &net.OpError{Op: "dial", Net: network, Err: ctx.Err()}
			}
		}
	}
	harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		holder := harness.Acquire(t, other.Manager, "key", time.Hour)
		waiter := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(20 * time.Second)
		require.Equal(t, 1, harness.Waiters(t, other.Client, "key"))
		require.NoError(t, holder.Unlock())
		harness.Serve(t, waiter)
		time.Sleep(time.Minute) // for the dials under way
	})
}

// A calledHandler calls a function in each of its methods.
type calledHandler struct {
	slog.Handler
	called func()
}

func (h calledHandler) Enabled(context.Context, slog.Level) bool  { h.called(); return true }
func (h calledHandler) Handle(context.Context, slog.Record) error { h.called(); return nil }

func TestBlockedLoggerStopsNothing(t *testing.T) {
	var blocked chan struct{}
	log := slog.New(calledHandler{slog.DiscardHandler, func() { <-blocked }})
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithLogger(log)}}, func(t *testing.T, b *harness.Bubble) {
		blocked = make(chan struct{})
		defer close(blocked)
		operator := b.Another(t).Manager
		locks := []*redislock.Lock{harness.Acquire(t, b.Manager, "a", time.Hour), harness.Acquire(t, b.Manager, "b", time.Hour)}
		time.Sleep(time.Second)
		harness.RequireTakesAtMost(t, time.Second, func() {
			for _, l := range locks {
				require.NoError(t, operator.Break(ctx, l.Key(), harness.ManagerID(l)))
				<-l.Done()
			}
		})
		harness.RequireTakesAtMost(t, 2*time.Second, func() { require.NoError(t, b.Manager.Close()) })
	})
}

// A calledContext calls a function in each of its methods.
type calledContext struct {
	ctx    context.Context
	called func()
}

func (c calledContext) Deadline() (time.Time, bool) { c.called(); return c.ctx.Deadline() }
func (c calledContext) Done() <-chan struct{}       { c.called(); return c.ctx.Done() }
func (c calledContext) Err() error                  { c.called(); return c.ctx.Err() }
func (c calledContext) Value(key any) any           { c.called(); return c.ctx.Value(key) }

// A calledClient calls a function in those of its methods that the library uses.
type calledClient struct {
	*redis.Client
	called func()
}

func (c calledClient) Options() *redis.Options     { c.called(); return c.Client.Options() }
func (c calledClient) PoolStats() *redis.PoolStats { c.called(); return c.Client.PoolStats() }
func (c calledClient) Pipeline() redis.Pipeliner   { c.called(); return c.Client.Pipeline() }

func (c calledClient) Subscribe(ctx context.Context, channels ...string) *redis.PubSub {
	c.called()
	return c.Client.Subscribe(ctx, channels...)
}

func (c calledClient) Process(ctx context.Context, cmd redis.Cmder) error {
	c.called()
	return c.Client.Process(ctx, cmd)
}

// Each piece of the program's code that the manager can reach asks for the manager's mutex here.
func TestNoUserCodeRunsUnderTheMutex(t *testing.T) {
	harness.Parallel(t)
	var manager atomic.Pointer[redislock.LockManager]
	called := func() {
		m, free := manager.Load(), make(chan struct{})
		if m == nil {
			return
		}
		go func() { m.Stats(); close(free) }()
		select {
		case <-free:
		case <-time.After(harness.Patience):
			t.Errorf("called with the mutex held:\n%s", harness.Stacks())
			manager.Store(nil)
		}
	}
	client := redistest.Start(t).Client(nil)
	client.AddHook(harness.ListingHook{PipelineHook: func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		called()
		return next(ctx, cmds)
	}})
	m, err := redislock.NewLockManager(calledClient{client, called},
		redislock.WithLogger(slog.New(calledHandler{slog.DiscardHandler, called})),
		redislock.WithClass(func(string) string { called(); return "" }),
		redislock.WithObserver(redislock.ObserverFunc(func(redislock.Event) { called() })))
	require.NoError(t, err)
	defer m.Close()
	manager.Store(m)
	lasting, stop := context.WithTimeout(ctx, time.Hour)
	defer stop()
	work := func(context.Context) error { return nil }

	for _, parent := range []context.Context{ctx, lasting} {
		foreign := context.WithValue(calledContext{parent, called}, t, "behind a standard one")
		require.NoError(t, m.Do(foreign, "key", time.Hour, func(inner context.Context) error {
			require.NoError(t, m.Do(calledContext{inner, called}, "key", 2*time.Hour, work, redislock.WithReentry()))
			return redislock.FromContext(inner).Release(foreign) // which ends the context
		}))
		require.NoError(t, m.DoAll(foreign, []string{"a", "b"}, time.Hour, work))
		require.NoError(t, m.Lead(foreign, "leader", time.Hour, work))

		holder := harness.Acquire(t, m, "key", time.Hour)
		holder.Contended() // which makes it listen for notices
		_, err = m.TryLock(foreign, "key", time.Hour)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		ending, end := context.WithCancel(parent)
		left := []*redislock.Lock{
			m.Lock(calledContext{ending, called}, "key", time.Hour), m.LockAll(calledContext{ending, called}, []string{"key"}, time.Hour),
		}
		harness.AwaitWaiters(t, client, "key", 2)
		end()
		for _, l := range left {
			require.ErrorIs(t, harness.Soon(t, l).Err, context.Canceled)
		}
		var waiters []*redislock.Lock
		for _, lock := range []func(context.Context, string, time.Duration, ...redislock.LockOption) *redislock.Lock{m.Lock, m.RLock} {
			for range 4 { // a local handover, and a group
				waiters = append(waiters, lock(foreign, "key", time.Hour))
			}
		}
		require.NoError(t, m.Break(foreign, "key", harness.ManagerID(holder)))
		harness.RequireServedInOrder(t, waiters)
	}
	require.NoError(t, m.Shutdown(calledContext{lasting, called}))
}

func TestCustomContextKeepsItsErrorAndCause(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder, cause := harness.Acquire(t, b.Manager, "key", time.Hour), fmt.Errorf("the request is too old")
		parent, cancel := context.WithTimeoutCause(ctx, time.Second, cause)
		defer cancel()
		foreign := calledContext{parent, func() {}}
		child, cancel := holder.Context(foreign)
		defer cancel()
		for _, l := range []*redislock.Lock{b.Manager.Lock(foreign, "key", time.Hour), b.Manager.LockAll(foreign, []string{"key"}, time.Hour)} {
			require.ErrorIs(t, l.Wait().Err, context.DeadlineExceeded)
			require.ErrorIs(t, l.Wait().Err, cause)
		}
		<-child.Done()
		require.Equal(t, cause, context.Cause(child))
	})
}

// The first release for a master adds a server while Close reads the list. The race detector is the check.
func TestCloseRacesWithTheFirstRequestToAMaster(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	client := redistest.StartCluster(t, 3, 0).Client(nil)
	for i := range 200 {
		m, err := redislock.NewLockManager(client)
		require.NoError(t, err)
		l := harness.Acquire(t, m, fmt.Sprint("order:", i), time.Hour)
		var closing sync.WaitGroup
		closing.Go(func() { _ = m.Close() })
		for range i % 20 {
			m.Stats()
		}
		require.NoError(t, l.Unlock())
		closing.Wait()
	}
}

// A lock of several keys takes the name of the key that fails it. The race detector is the check.
func TestMultiKeyLockCanBePrintedWhileItFails(t *testing.T) {
	harness.Parallel(t)
	m, err := redislock.NewLockManager(redistest.Start(t).Client(nil))
	require.NoError(t, err)
	defer m.Close()
	harness.Acquire(t, m, "b", time.Hour)
	for _, print := range []func(*redislock.Lock) string{
		func(l *redislock.Lock) string { return fmt.Sprint(l) },
		func(l *redislock.Lock) string { return l.LogValue().String() },
	} {
		l := m.LockAll(ctx, []string{"a", "b"}, time.Hour, redislock.WithWaitTimeout(50*time.Millisecond))
		for strings.Contains(print(l), "waiting") {
			time.Sleep(time.Millisecond)
		}
		require.ErrorIs(t, l.Wait().Err, redislock.ErrNotAcquired)
	}
}
