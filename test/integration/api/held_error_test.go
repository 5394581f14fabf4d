package api

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// Redis stands still just as a call is about to be told who has the key. It fails with what is
// known, and as it would have: the key is taken.
func TestRefusalDoesNotWaitForTheHolderLookup(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubbleOf(t, &harness.Bubble{Wrapped: true}, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		holder := harness.Acquire(t, other.Manager, "key", time.Hour)
		warm := harness.Acquire(t, b.Manager, "warm", time.Minute)
		synctest.Wait()
		silent, asked := make(chan struct{}), atomic.Bool{}
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if harness.AsksWho(cmds) {
				asked.Store(true)
				<-silent
			}
			return next(ctx, cmds)
		}))
		// Longer than it waits, and shorter: then two timers run at the same moment, in either order.
		for _, ttl := range append(slices.Repeat([]time.Duration{20 * time.Millisecond}, 10), time.Hour) {
			time.Sleep(2 * time.Second)
			began := time.Now()
			_, err := b.Manager.TryLock(ctx, "key", ttl)
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
			require.NotErrorIs(t, err, context.DeadlineExceeded)
			require.LessOrEqual(t, time.Since(began), min(ttl, 100*time.Millisecond))
			require.ErrorAs(t, err, new(*redislock.HeldError))
		}
		waiter := b.Manager.Lock(ctx, "key", time.Minute, redislock.WithWaitTimeout(time.Second))
		began := time.Now()
		var held *redislock.HeldError
		require.ErrorAs(t, waiter.Wait().Err, &held)
		require.LessOrEqual(t, time.Since(began), 1100*time.Millisecond)
		require.Equal(t, ownvalue.ID(holder.Value()), held.Info.Holders[0].ID, "it has been seen as the waiter joined")
		require.True(t, asked.Load())
		close(silent)
		require.NoError(t, warm.Unlock())
		require.NoError(t, holder.Unlock())
	})
}

// A call whose context ends returns at once, and names the holder of the key, although this manager has never heard of
// that holder before.
func TestContextErrorNamesTheHolder(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		synctest.Wait()
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		began := time.Now()
		_, err := b.Manager.Acquire(short, "key", time.Minute)
		require.Equal(t, time.Second, time.Since(began))
		require.ErrorContains(t, err, `context deadline exceeded: held by "me", place 1 in the queue`)
		require.NoError(t, holder.Unlock())
	})
}

// However many give up at the same time, Redis is asked once for each key; and not at all for
// those whose context ends, which return at once.
func TestManyTimeoutsShareOneHolderLookup(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubbleOf(t, &harness.Bubble{Wrapped: true}, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Manager, "key", time.Hour)
		synctest.Wait()
		var asked atomic.Int32
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if harness.AsksWho(cmds) {
				asked.Add(int32(len(cmds)))
				time.Sleep(time.Millisecond) // or some are answered before the timers of others have run
			}
			return next(ctx, cmds)
		}))
		cancellable, cancel := context.WithCancel(ctx)
		var cancelled, late []*redislock.Lock
		for range 150 {
			cancelled = append(cancelled, b.Manager.Lock(cancellable, "key", time.Minute))
		}
		synctest.Wait()
		cancel()
		for _, l := range cancelled {
			require.ErrorAs(t, l.Wait().Err, new(*redislock.HeldError))
		}
		require.Zero(t, asked.Load())
		for range 150 {
			late = append(late, b.Manager.Lock(ctx, "key", time.Minute, redislock.WithWaitTimeout(time.Minute)))
		}
		longest := 0 // a later lookup finds only those who have not left yet
		for i, l := range late {
			var held *redislock.HeldError
			require.ErrorAs(t, l.Wait().Err, &held)
			longest = max(longest, held.Info.QueueLen)
			require.Positive(t, held.Place)
			require.LessOrEqual(t, held.Place, min(i+1, 101), "some before it may have left")
			require.Equal(t, ownvalue.ID(holder.Value()), held.Info.Holders[0].ID)
		}
		require.Greater(t, longest, 100)
		require.NotZero(t, asked.Load())
		require.LessOrEqual(t, asked.Load(), int32(4), "two may be under way, and sent once more with the script's text")
		require.NoError(t, holder.Unlock())
	})
}

// What nobody waits for costs nobody a lock: a user who may not write the directory, or notes, has
// locks as any other, and only no name.
func TestOwnerIsUnknownWithoutDirectoryWritePermission(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	rules := []string{"~app:*", "~redislock:fence", "~redislock:queue:*", "~redislock:shortest:*", "~redislock:skipped:*", "~redislock:sharers:*", "~redislock:about:*", "&*", "+@all", "-hset"}
	m := harness.NewManager(t, harness.ACLClient(t, server, rules), redislock.WithPrefix("app:"))
	l := harness.Acquire(t, m, "key", time.Minute, redislock.WithNote(map[string]string{"job": "42"}))
	require.NoError(t, l.Extend(ctx, 2*time.Minute))
	other := harness.NewManager(t, server.Client(nil), redislock.WithPrefix("app:"))
	var err error
	var held *redislock.HeldError
	harness.Eventually(t, "the holder is known in time", func() bool {
		_, err = other.TryLock(ctx, "key", time.Minute)
		require.ErrorAs(t, err, &held)
		return len(held.Info.Holders) > 0
	})
	require.Equal(t, ownvalue.ID(l.Value()), held.Info.Holders[0].ID)
	require.Empty(t, held.Info.Holders[0].Owner)
	require.ErrorContains(t, err, "lock not acquired: the key is taken")
	_, err = m.TryLock(ctx, "key", time.Minute)
	require.ErrorAs(t, err, &held)
	require.NoError(t, l.Unlock())
}

// G21: the value of a lock is all that it takes to release it.
func TestNoOwnerValueIsShown(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var log strings.Builder
		logger := slog.New(slog.NewTextHandler(&log, nil))
		random := harness.Acquire(t, b.Manager, "key", time.Minute)
		chosen := harness.Acquire(t, b.Manager, "chosen", time.Minute, redislock.WithValue("my secret"))
		for _, l := range []*redislock.Lock{random, chosen, nil, {}} {
			logger.Info("a lock", "lock", l)
			for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%d", "%x"} {
				fmt.Fprintf(&log, verb+"\n", l)
				fmt.Fprintf(&log, verb+"\n", struct{ L *redislock.Lock }{l})
			}
		}
		logger.Info("a manager", "manager", b.Manager)
		fmt.Fprintf(&log, "%+v %#v\n", b.Manager, b.Manager)
		_, err := b.Manager.TryLock(ctx, "chosen", time.Minute)
		fmt.Fprintf(&log, "%v %+v %#v\n", err, err, err)
		var held *redislock.HeldError
		require.True(t, errors.As(err, &held))
		require.True(t, held.Info.Holders[0].Foreign)
		fmt.Fprintf(&log, "%+v %#v\n", held, held)
		require.Contains(t, log.String(), ownvalue.ID(random.Value()))
		require.NotContains(t, log.String(), random.Value())
		require.NotContains(t, log.String(), "my secret")
		require.NoError(t, random.Unlock())
		require.NoError(t, chosen.Unlock())
	})
}

// By default errors name the program, and neither its host nor its process.
func TestDefaultOwnerIsHostProcessAndProgram(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, err := redislock.NewLockManager(b.Client)
		require.NoError(t, err)
		l := harness.Acquire(t, m, "key", time.Minute)
		info, err := m.Inspect(ctx, "key")
		require.NoError(t, err)
		p := info.Holders[0]
		program, ok := strings.CutPrefix(p.Owner, fmt.Sprintf("%s/%d/", p.Host, p.PID))
		require.True(t, ok, p.Owner)
		_, err = b.Manager.TryLock(ctx, "key", time.Minute)
		require.EqualError(t, err, fmt.Sprintf(`redislock: trylock "key": lock not acquired: held by %q`, program))
		require.NoError(t, l.Unlock())
		require.NoError(t, m.Close())
	})
}

func TestOwnersAndNotesHaveLimits(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for _, owner := range []string{"", strings.Repeat("x", 129), "two\nlines", "\xff"} {
			_, err := redislock.NewLockManager(b.Client, redislock.WithOwner(owner))
			require.ErrorIs(t, err, redislock.ErrInvalidArgument, "%q", owner)
		}
		many := make(map[string]string)
		for i := range 9 {
			many[fmt.Sprint(i)] = ""
		}
		for _, opts := range [][]redislock.LockOption{
			{redislock.WithNote(many)},
			{redislock.WithNote(map[string]string{"text": strings.Repeat("x", 509)})},
			{redislock.WithNote(map[string]string{"text": "x"}), redislock.WithValue("value")},
		} {
			_, err := b.Manager.TryLock(ctx, "key", time.Minute, opts...)
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		}
		delete(many, "0")
		l, err := b.Manager.TryLock(ctx, "key", time.Minute, redislock.WithNote(many))
		require.NoError(t, err)
		many["later"] = "changed by the caller"
		require.NoError(t, l.Extend(ctx, 2*time.Minute)) // which writes it anew
		synctest.Wait()
		info, err := b.Manager.Inspect(ctx, "key")
		require.NoError(t, err)
		require.Len(t, info.Holders[0].Note, 8)
		require.NoError(t, l.Unlock())
	})
}

// The record of a lock with a note lasts for as long as the lease, and tells since when it is held.
func TestNoteLastsAsLongAsTheLease(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", 10*time.Second, redislock.WithAutoRenew(time.Hour), redislock.WithNote(map[string]string{"job": "42"}))
		time.Sleep(time.Minute)
		info, err := b.Manager.Inspect(ctx, "key")
		require.NoError(t, err)
		require.Equal(t, "42", info.Holders[0].Note["job"])
		require.WithinDuration(t, info.At.Add(-time.Minute), info.Holders[0].Since, 50*time.Millisecond)
		require.LessOrEqual(t, b.Server.TTL(protocol.AboutOf("key")), 10*time.Second)
		require.NoError(t, l.Unlock())

		next := harness.Acquire(t, b.Manager, "key", time.Minute)
		info, err = b.Manager.Inspect(ctx, "key")
		require.NoError(t, err)
		require.Empty(t, info.Holders[0].Note, "it is the note of the holder before")
		require.NoError(t, next.Unlock())
	})
}

// The first lock waits for nothing but its own answer.
func TestFirstLockDoesNotWaitForOwnerRegistration(t *testing.T) {
	harness.InBubbleOf(t, &harness.Bubble{Wrapped: true}, func(t *testing.T, b *harness.Bubble) {
		var mu sync.Mutex
		var order []string
		b.AddHook(harness.ListingHook{PipelineHook: func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if !harness.IsGreeting(cmds) {
				mu.Lock()
				order = append(order, cmds[0].Name())
				mu.Unlock()
			}
			return next(ctx, cmds)
		}})
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		synctest.Wait()
		require.Equal(t, []string{"eval", "set"}, order)
		require.LessOrEqual(t, b.Server.TTL(protocol.ManagerOf(inside.Of(b.Manager).ID())), 11*time.Minute, "it may be gone soon")
		require.NoError(t, l.Unlock())
		for range 10 {
			require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
		}
		mu.Lock()
		assert.Len(t, order, 2+1+20, "a lock and its release are one request each")
		mu.Unlock()
		time.Sleep(2 * time.Hour)
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
		synctest.Wait()
		require.Greater(t, b.Server.TTL(protocol.ManagerOf(inside.Of(b.Manager).ID())), 5*time.Hour, "it sees to its entry once an hour")
	})
}
