package peers

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

const (
	key    = "key"
	ttl    = 10 * time.Minute      // outlasts every test
	brief  = 50 * time.Millisecond // a wait that is meant to end
	within = 30 * time.Second      // bounds what is to happen soon, on a busy machine
)

func TestMain(m *testing.M) {
	logging.Disable()
	slog.SetLogLoggerLevel(slog.LevelError)
	m.Run()
}

// A world is a Redis that several libraries use, with a manager of this one.
type world struct {
	t      *testing.T
	ctx    context.Context
	server *redistest.Server
	client *redis.Client
	locks  *redislock.LockManager
}

// newWorld lets the test run beside others.
func newWorld(t *testing.T) *world {
	t.Parallel()
	w := &world{t: t, ctx: t.Context(), server: redistest.Start(t)}
	w.client = w.server.Client(patient)
	w.locks = w.manager()
	return w
}

func patient(o *redis.Options) { o.ReadTimeout = within }

// manager returns a manager such as another process has.
func (w *world) manager(opts ...redislock.Option) *redislock.LockManager {
	m, err := redislock.NewLockManager(w.client, opts...)
	require.NoError(w.t, err)
	w.t.Cleanup(func() { m.Close() })
	return m
}

// quorum starts three more servers, and returns their clients and a manager on them.
func (w *world) quorum() ([]redis.UniversalClient, *redislock.LockManager) {
	var clients []redis.UniversalClient
	for range 3 {
		clients = append(clients, redistest.Start(w.t).Client(patient))
	}
	return clients, w.managerOn(clients)
}

func (w *world) managerOn(quorum []redis.UniversalClient, opts ...redislock.Option) *redislock.LockManager {
	m, err := redislock.NewQuorumManager(quorum, opts...)
	require.NoError(w.t, err)
	w.t.Cleanup(func() { m.Close() })
	return m
}

// hold acquires the key with this library.
func (w *world) hold(opts ...redislock.LockOption) *redislock.Lock {
	w.t.Helper()
	lock, err := w.locks.Acquire(w.ctx, key, ttl, opts...)
	require.NoError(w.t, err)
	return lock
}

// try returns the error of TryLock on the key.
func (w *world) try(m *redislock.LockManager, opts ...redislock.LockOption) error {
	_, err := m.TryLock(w.ctx, key, ttl, opts...)
	return err
}

// waiter returns a lock that stands in the key's line in Redis.
func (w *world) waiter(m *redislock.LockManager) *redislock.Lock {
	w.t.Helper()
	lock := m.Lock(w.ctx, key, ttl)
	w.eventually(func() bool {
		info, err := m.Inspect(w.ctx, key)
		return err == nil && info.QueueLen > 0
	})
	return lock
}

// granted requires that a waiter gets the lock long before any lease ends.
func (w *world) granted(lock *redislock.Lock) {
	w.t.Helper()
	w.closed(lock.Settled())
	require.NoError(w.t, lock.Wait().Err)
}

// freeWithALine leaves the key free with a waiter in line that seems alive and never acts: a copy of a real one.
func (w *world) freeWithALine() {
	require.NoError(w.t, w.client.Set(w.ctx, key, "another program", ttl).Err())
	m := w.manager()
	w.waiter(m)
	w.eventually(func() bool { return len(w.listeners()) > 0 })
	sub := w.client.Subscribe(w.ctx, w.listeners()[0])
	w.t.Cleanup(func() { sub.Close() })
	require.NoError(w.t, errOf(sub.Receive(w.ctx)))
	dumps := make(map[string]string)
	for _, name := range w.client.Keys(w.ctx, "redislock:*{"+key+"}").Val() {
		dumps[name] = w.client.Dump(w.ctx, name).Val()
	}
	require.NoError(w.t, m.Shutdown(w.ctx))
	for name, dump := range dumps {
		require.NoError(w.t, w.client.RestoreReplace(w.ctx, name, ttl, dump).Err())
	}
	w.expire()
}

// listeners returns the channels on which managers wait for grants.
func (w *world) listeners() []string {
	return w.client.PubSubChannels(w.ctx, "redislock:grant:*").Val()
}

// expire removes the key, as the end of its lease would.
func (w *world) expire() { require.NoError(w.t, w.client.Del(w.ctx, key).Err()) }

func (w *world) exists(keys ...string) bool {
	n, err := w.client.Exists(w.ctx, keys...).Result()
	require.NoError(w.t, err)
	return n > 0
}

func (w *world) value() string { return w.client.Get(w.ctx, key).Val() }

// lease returns how long Redis keeps a key.
func (w *world) lease(key string) time.Duration {
	left, err := w.client.PTTL(w.ctx, key).Result()
	require.NoError(w.t, err)
	return left
}

// leaseIs requires that the key's lease began a moment ago, with that length.
func (w *world) leaseIs(want time.Duration) {
	w.t.Helper()
	require.InDelta(w.t, want, w.lease(key), float64(within))
}

// ended returns a context that has ended.
func (w *world) ended() context.Context {
	ctx, cancel := context.WithCancel(w.ctx)
	cancel()
	return ctx
}

// shortly returns a context that ends in a moment.
func (w *world) shortly() context.Context {
	ctx, cancel := context.WithTimeout(w.ctx, brief)
	w.t.Cleanup(cancel)
	return ctx
}

func (w *world) eventually(is func() bool) {
	w.t.Helper()
	require.Eventually(w.t, is, within, 5*time.Millisecond)
}

func (w *world) closed(c <-chan struct{}) {
	w.t.Helper()
	select {
	case <-c:
	case <-time.After(within):
		require.FailNow(w.t, "the channel is still open")
	}
}

// errOf returns the second of two results.
func errOf[T any](_ T, err error) error { return err }

// Rows that several tables have.

func shutdownEndsWaits(t *testing.T, w *world) {
	holder, leaving := w.hold(), w.manager()
	waiter := w.waiter(leaving)
	require.NoError(t, leaving.Shutdown(w.ctx))
	require.ErrorIs(t, waiter.Wait().Err, redislock.ErrClosed)
	require.NoError(t, holder.Unlock())
	require.False(t, w.exists(key))
}

func releaseOutlivesItsContext(t *testing.T, w *world) {
	_ = w.hold().Release(w.ended()) // which need not wait for the reply
	w.eventually(func() bool { return !w.exists(key) })
	require.NoError(t, w.hold().Unlock())
}

func extendNeverShortens(t *testing.T, w *world) {
	lock := w.hold()
	require.NoError(t, lock.Extend(w.ctx, 2*ttl))
	w.leaseIs(2 * ttl)
	require.NoError(t, lock.Extend(w.ctx, ttl/2))
	w.leaseIs(2 * ttl)
}
