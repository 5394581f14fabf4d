package queue

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// What has piled up while Redis stood still goes out in batches of bounded size, and
// whoever asks for a key after its release was asked for gets it, although many
// batches are needed and two are under way at a time.
func TestAcquireNeverOvertakesAnEarlierReleaseInABacklog(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		const many = 2500
		var locks []*redislock.Lock
		for i := range many {
			locks = append(locks, harness.Acquire(t, b.Manager, fmt.Sprint("key", i), time.Hour))
		}
		blockers := []*redislock.Lock{harness.Acquire(t, b.Manager, "blocker 1", time.Hour), harness.Acquire(t, b.Manager, "blocker 2", time.Hour)}

		open := make(chan struct{})
		var sent atomic.Int32
		var mu sync.Mutex
		most := 0
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if harness.IsGreeting(cmds) {
				return next(ctx, cmds)
			}
			locks, first := 0, false
			for _, cmd := range cmds {
				if args := cmd.Args(); args[0] == "eval" || args[0] == "evalsha" {
					locks += args[2].(int) / 2 // free.lua, most of them
					first = first || slices.Contains(args, "key0")
				}
			}
			mu.Lock()
			most = max(most, locks)
			mu.Unlock()
			switch {
			case sent.Add(1) <= 2:
				<-open
			case first && locks > 500: // the first full one, which need not be the first to get here
				time.Sleep(200 * time.Millisecond)
			}
			return next(ctx, cmds)
		}))
		var wg sync.WaitGroup
		unlock := func(l *redislock.Lock) {
			wg.Go(func() {
				if err := l.Unlock(); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		for _, l := range blockers {
			unlock(l)
		}
		for _, l := range locks {
			unlock(l)
		}
		for i := range 100 { // their releases are among the first
			wg.Go(func() {
				l, err := b.Manager.TryLock(ctx, fmt.Sprint("key", i), time.Minute)
				if err != nil {
					t.Error(err)
					return
				}
				if err := l.Unlock(); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		close(open)
		wg.Wait()
		mu.Lock()
		defer mu.Unlock()
		require.Less(t, most, many/2, "a batch without bounds")
	})
}

// More requests come than may be under way at a time. The answers to those have the rest sent.
func TestBacklogIsSentAsRepliesArrive(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
		b.Delay.Store(int64(10 * time.Millisecond))
		start := time.Now()
		var locks []*redislock.Lock
		for i := range 6 {
			locks = append(locks, b.Manager.Lock(ctx, fmt.Sprint("key", i), time.Minute))
			time.Sleep(time.Millisecond)
		}
		for _, l := range locks {
			require.NoError(t, l.Wait().Err)
		}
		require.Less(t, time.Since(start), 100*time.Millisecond)
		b.Delay.Store(0)
	})
}

// Very many waiters are turned away by Close, and leave nothing behind.
func TestCloseRejectsALargeBacklog(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Client.Set(ctx, "key", "foreign", time.Hour).Err())
		other := b.Another(t)
		var waiting []*redislock.Lock
		for range 1200 {
			waiting = append(waiting, other.Manager.Lock(ctx, "key", time.Hour))
		}
		time.Sleep(time.Second)
		require.Equal(t, len(waiting), harness.Waiters(t, b.Client, "key"))
		require.NoError(t, other.Manager.Close())
		for _, l := range waiting {
			require.ErrorIs(t, l.Wait().Err, redislock.ErrClosed)
		}
		require.Zero(t, harness.Waiters(t, b.Client, "key"))
		require.ErrorIs(t, other.Manager.Lock(ctx, "key", time.Hour).Wait().Err, redislock.ErrClosed)
	})
}

// However many calls wait for the manager's mutex, locks are renewed, extended and granted, and losses are signalled.
// Here those calls never get their turn.
func TestBurstOfCallsDoesNotDelayHolders(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	client := redistest.Start(t).Client(nil)
	m, other := harness.NewManager(t, client), harness.NewManager(t, client)
	before := harness.Acquire(t, other, "wanted", time.Minute)
	waiter := m.Lock(ctx, "wanted", time.Minute)
	harness.AwaitWaiters(t, client, "wanted", 1)
	renewed := harness.Acquire(t, m, "renewed", 6*time.Second, redislock.WithAutoRenew(time.Hour))
	short := harness.Acquire(t, m, "short", time.Second)
	first := renewed.ValidUntil()

	end := sync.OnceFunc(inside.Of(m).Rush())
	defer end()
	require.NoError(t, before.Unlock())
	require.NoError(t, harness.Soon(t, waiter).Err)
	answers := make(chan error, 3)
	go func() {
		answers <- waiter.Extend(ctx, time.Hour)
		<-short.Done()
		answers <- short.Err()
		for renewed.ValidUntil().Equal(first) && renewed.Err() == nil {
			time.Sleep(10 * time.Millisecond)
		}
		answers <- renewed.Err()
	}()
	require.NoError(t, harness.Receive(t, answers), "Extend")
	require.ErrorIs(t, harness.Receive(t, answers), redislock.ErrLost)
	require.NoError(t, harness.Receive(t, answers), "the renewed lock")
	end()
	require.NoError(t, waiter.Unlock())
	require.NoError(t, renewed.Unlock())
	require.ErrorIs(t, short.Unlock(), redislock.ErrLost)
}
