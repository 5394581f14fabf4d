package harness

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
)

// LossMargin is how long before ValidUntil a loss may be signalled (G7).
const LossMargin = 5 * time.Millisecond

// ManagerID returns what others see of who holds a lock, or waits for it.
func ManagerID(l *redislock.Lock) string { return ownvalue.ID(l.Value()) }

// InsideOf waits for a lock, and returns a context that can re-enter it and does not end with it.
func InsideOf(t *testing.T, outer *redislock.Lock) context.Context {
	t.Helper()
	require.NoError(t, outer.Wait().Err)
	within, cancel := outer.Context(ctx)
	defer cancel()
	return context.WithoutCancel(within)
}

// Acquire waits for a lock that must be acquired.
func Acquire(t *testing.T, m *redislock.LockManager, key string, ttl time.Duration, opts ...redislock.LockOption) *redislock.Lock {
	t.Helper()
	for {
		before := Standstills.Load()
		l := m.Lock(ctx, key, ttl, opts...)
		r := Soon(t, l)
		if Excused(r.Err, before) {
			continue
		}
		require.NoError(t, r.Err)
		return l
	}
}

// Soon is Wait for a result that must come within seconds.
func Soon(t *testing.T, l *redislock.Lock) redislock.Result {
	t.Helper()
	result := make(chan redislock.Result, 1)
	go func() { result <- l.Wait() }()
	return Receive(t, result)
}

// Serve waits for the turn of a waiter, which comes within seconds, and releases.
func Serve(t *testing.T, l *redislock.Lock) {
	t.Helper()
	require.NoError(t, Soon(t, l).Err)
	require.NoError(t, l.Unlock())
}

// AllAtOnce has n callers acquire a key each and release it, all at once.
func AllAtOnce(t *testing.T, m *redislock.LockManager, n int, key func(i int) string) {
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			l := m.Lock(ctx, key(i), time.Minute)
			if err := errors.Join(l.Wait().Err, l.Unlock()); err != nil {
				t.Error(err)
			}
		})
	}
	Finish(t, &wg)
}

// Turns notes in which order waiters are served.
type Turns struct {
	T      *testing.T
	Wg     sync.WaitGroup
	Mu     sync.Mutex
	Served []int
}

// Add has a goroutine wait for the lock, and release it at once. i tells when it
// is to be its turn.
func (s *Turns) Add(i int, l *redislock.Lock) {
	s.Wg.Go(func() {
		if r := l.Wait(); r.Err != nil {
			s.T.Error(r.Err)
		}
		s.Mu.Lock()
		s.Served = append(s.Served, i)
		s.Mu.Unlock()
		if err := l.Unlock(); err != nil {
			s.T.Error(err)
		}
	})
}

// RequireInOrder waits until all have been served, and checks in which order.
func (s *Turns) RequireInOrder() {
	s.T.Helper()
	Finish(s.T, &s.Wg)
	require.IsIncreasing(s.T, s.Served)
}

// A Reign is one term of a leader: its context, and how it is to end.
type Reign struct {
	Ctx    context.Context
	Result chan error // that its function returns
}

func (r Reign) Token() int64 { return redislock.FromContext(r.Ctx).Token() }

// Lead has a manager lead the key, or campaign for it. Its terms are sent as they begin, and
// what Lead returns in the end.
func Lead(ctx context.Context, m *redislock.LockManager, ttl time.Duration, opts ...redislock.LockOption) (terms chan Reign, result chan error) {
	terms, result = make(chan Reign, 10), make(chan error, 1)
	go func() {
		result <- m.Lead(ctx, "key", ttl, func(ctx context.Context) error {
			r := Reign{ctx, make(chan error)}
			terms <- r
			return <-r.Result
		}, opts...)
	}()
	return terms, result
}

var Lingering = redislock.WithLinger(10 * time.Millisecond)

// ServedAt returns a channel that tells when a waiter became the holder. It tells only after it has released the lock,
// as the test may then end and close the client.
func ServedAt(t *testing.T, l *redislock.Lock) <-chan time.Time {
	at := make(chan time.Time, 1)
	go func() {
		if r := l.Wait(); r.Err != nil {
			t.Error(r.Err)
		}
		served := time.Now()
		if err := l.Unlock(); err != nil {
			t.Error(err)
		}
		at <- served
	}()
	return at
}

func AsWriter(m *redislock.LockManager) *redislock.Lock { return m.Lock(ctx, "key", time.Hour) }

// ListenForNotices makes the manager subscribe to notices.
func ListenForNotices(t *testing.T, m *redislock.LockManager) {
	l := Acquire(t, m, "earlier", time.Minute)
	time.Sleep(100 * time.Millisecond)
	require.NoError(t, l.Unlock())
}

// ReaderGroup has n readers come to a key that a writer holds, and returns them and the writer.
func ReaderGroup(t *testing.T, b *Bubble, n int, ttl time.Duration, opts ...redislock.LockOption) (readers []*redislock.Lock, writer *redislock.Lock) {
	t.Helper()
	time.Sleep(2 * time.Second) // after which the key counts as free, so that the first does not stand in the line before others come
	writer = Acquire(t, b.Manager, "key", time.Hour)
	b.Delay.Store(int64(time.Millisecond)) // nobody is answered before the last has come
	for range n {
		readers = append(readers, b.Manager.RLock(ctx, "key", ttl, opts...))
	}
	time.Sleep(100 * time.Millisecond)
	b.Delay.Store(0)
	synctest.Wait()
	RequireWaiting(t, readers...)
	require.Equal(t, 1, Waiters(t, b.Client, "key"), "each stands in the line by itself")
	return readers, writer
}

// AcquireRead acquires the key for reading.
func AcquireRead(t *testing.T, m *redislock.LockManager, key string, ttl time.Duration, opts ...redislock.LockOption) *redislock.Lock {
	t.Helper()
	l := m.RLock(ctx, key, ttl, opts...)
	require.NoError(t, l.Wait().Err)
	return l
}

// A Room is what a key guards. The race detector minds two who are in it at once,
// and so does the room.
type Room struct {
	inside atomic.Int32
	Visits int // guarded by the lock alone
	token  int64
}

// Enter is called by a holder. If tokens is set, fencing tokens must rise.
func (r *Room) Enter(t *testing.T, token int64, tokens bool) {
	if r.inside.Add(1) != 1 {
		t.Error("two holders at once")
	}
	r.Visits++
	if tokens && token <= r.token {
		t.Errorf("token %d after %d", token, r.token)
	}
	r.token = token
}

func (r *Room) Leave() { r.inside.Add(-1) }

// NewTurns is to be called before the managers are made: if the test fails, the
// goroutines that wait end after these are closed, and before the test does.
func NewTurns(t *testing.T) *Turns {
	served := &Turns{T: t}
	t.Cleanup(served.Wg.Wait)
	return served
}

// AcquireAll waits for a lock of several keys that must be acquired.
func AcquireAll(t *testing.T, m *redislock.LockManager, names []string, ttl time.Duration, opts ...redislock.LockOption) *redislock.Lock {
	t.Helper()
	for {
		before := Standstills.Load()
		l := m.LockAll(ctx, names, ttl, opts...)
		r := Soon(t, l)
		if Excused(r.Err, before) {
			continue
		}
		require.NoError(t, r.Err)
		return l
	}
}

// WorkerValue is an owner value that several managers use.
var WorkerValue = redislock.WithValue("worker")
