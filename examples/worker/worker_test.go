package main

import (
	"context"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/redislocktest"
)

type exporter = func(ctx context.Context, tenant string, cursor int64) (int64, error)

// takes returns an export of one record that needs the time d.
func takes(d time.Duration) exporter {
	return func(ctx context.Context, _ string, cursor int64) (int64, error) {
		select {
		case <-time.After(d):
			return cursor + 1, nil
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		}
	}
}

// A transcript keeps what is logged.
type transcript struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *transcript) logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

func (l *transcript) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *transcript) count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), text)
}

// A site is a Redis, and the log of all its workers.
type site struct {
	*redislocktest.Manager
	t   *testing.T
	log transcript
}

// inBubble runs a test in fake time, with the restart guard of the checklist for production.
func inBubble(t *testing.T, test func(*testing.T, *site)) {
	if strconv.IntSize < 64 {
		t.Skip("the in-process Redis would cut fencing tokens short")
	}
	synctest.Test(t, func(t *testing.T) {
		test(t, &site{Manager: redislocktest.New(t, redislock.WithPrefix("worker:"), redislock.WithRestartGuard(30*time.Second)), t: t})
	})
}

// start runs an instance. stop does what SIGTERM does, and waits for the result.
func (s *site) start(locks *redislock.LockManager, export exporter, tenants ...string) (stop func() error) {
	w := &worker{locks: locks, data: s.Client(), log: s.log.logger(), export: export}
	ctx, cancel := context.WithCancel(s.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- runAlone(ctx, w, tenants) }()
	return func() error { cancel(); return <-ended }
}

func (s *site) cursor(tenant string) int64 {
	cursor, _ := s.Client().Get(s.t.Context(), "{"+s.Prefix()+"tenant:"+tenant+"}:cursor").Int64() // 0 if there is none
	return cursor
}

// Each batch takes longer than the TTL, and each tenant has more than one turn's worth.
func TestInstancesExportEachRecordOnceAndTwoAtATime(t *testing.T) {
	inBubble(t, func(t *testing.T, s *site) {
		var mu sync.Mutex
		sent, running, most := make(map[string]int64), 0, 0
		export := func(ctx context.Context, tenant string, cursor int64) (int64, error) {
			if cursor == 12 {
				return cursor, nil
			}
			mu.Lock()
			assert.Equal(t, sent[tenant], cursor)
			sent[tenant]++
			running++
			most = max(most, running)
			mu.Unlock()
			defer func() { mu.Lock(); running--; mu.Unlock() }()
			return takes(ttl+time.Second)(ctx, tenant, cursor)
		}
		first, second := s.start(s.Another(), export, "a", "b", "c"), s.start(s.Another(), export, "a", "b", "c")
		time.Sleep(4 * time.Minute)
		require.NoError(t, first())
		require.NoError(t, second())
		require.Equal(t, map[string]int64{"a": 12, "b": 12, "c": 12}, sent)
		require.Equal(t, exportsAtOnce, most)
		require.Zero(t, s.log.count("WARN"))
	})
}

func TestWorkerOutlastsAnOutage(t *testing.T) {
	for name, fail := range map[string]func(*site){"down": (*site).Down, "silent": func(s *site) { s.Slow(time.Hour) }} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, s *site) {
				stop := s.start(s.Another(), takes(time.Second), "a")
				time.Sleep(2500 * time.Millisecond)
				fail(s)
				time.Sleep(2 * time.Minute)
				s.Up()
				s.Slow(0)
				time.Sleep(time.Minute)
				require.NoError(t, stop())
				require.NotZero(t, s.log.count("Redis is unavailable"))
				require.Greater(t, s.cursor("a"), int64(10))
			})
		})
	}
}

func TestLostLockCancelsItsBatchAndTheNextTurnRepeatsIt(t *testing.T) {
	inBubble(t, func(t *testing.T, s *site) {
		stop := s.start(s.Another(), takes(time.Minute), "a")
		time.Sleep(5 * time.Second)
		s.Lose("tenant:a")
		time.Sleep(57 * time.Second)
		require.Equal(t, 1, s.log.count("turn failed"))
		require.Zero(t, s.cursor("a"))
		time.Sleep(50 * time.Second)
		require.Equal(t, int64(1), s.cursor("a"))
		require.NoError(t, stop())
	})
}

// The first instance does not hear of its loss, and writes while its successor is at its first batch.
func TestFormerHolderCannotMoveTheCursor(t *testing.T) {
	inBubble(t, func(t *testing.T, s *site) {
		unaware := s.Another()
		first := s.start(unaware, takes(5*time.Second), "a")
		time.Sleep(time.Second)
		s.CutOff(unaware)
		s.Lose("tenant:a")
		second := s.start(s.Another(), takes(time.Minute), "a")
		time.Sleep(30 * time.Second)
		require.Equal(t, 1, s.log.count(fence.ErrStale.Error()))
		require.Zero(t, s.cursor("a"))
		s.Reconnect(unaware)
		require.NoError(t, first())
		require.NoError(t, second())
	})
}

func TestFailedReleaseIsNoFailedBatch(t *testing.T) {
	inBubble(t, func(t *testing.T, s *site) {
		locks := s.Another()
		stop := s.start(locks, func(_ context.Context, _ string, cursor int64) (int64, error) {
			s.CutOff(locks)
			return cursor, nil
		}, "a")
		synctest.Wait()
		_ = stop() // Shutdown cannot release either
		require.Zero(t, s.log.count("WARN"))
	})
}

// Two batches run at the signal, and a third waits for its permit.
func TestStopFinishesTheBatchesThatHaveBegun(t *testing.T) {
	inBubble(t, func(t *testing.T, s *site) {
		stop := s.start(s.Another(), takes(5*time.Second), "a", "b", "c")
		time.Sleep(time.Second)
		signalled := time.Now()
		require.NoError(t, stop())
		require.InDelta(t, 4, time.Since(signalled).Seconds(), 0.5)
		require.ElementsMatch(t, []int64{1, 1, 0}, []int64{s.cursor("a"), s.cursor("b"), s.cursor("c")})
		require.Zero(t, s.log.count("WARN"))
		for _, tenant := range []string{"a", "b", "c"} {
			s.Hold("tenant:"+tenant, time.Second) // fails the test unless the key is free
		}
	})
}

func TestStopCancelsASlowBatchAndReleasesWhenItHasReturned(t *testing.T) {
	inBubble(t, func(t *testing.T, s *site) {
		var returned atomic.Bool
		stop := s.start(s.Another(), func(ctx context.Context, _ string, _ int64) (int64, error) {
			<-ctx.Done()
			time.Sleep(2 * time.Second) // undoes what it has begun
			returned.Store(true)
			return 0, context.Cause(ctx)
		}, "a")
		time.Sleep(time.Second)
		signalled := time.Now()
		require.NoError(t, stop())
		require.True(t, returned.Load())
		require.InDelta(t, 22, time.Since(signalled).Seconds(), 0.5)
		s.Hold("tenant:a", time.Second)
	})
}

func TestStopGivesUpOnABatchThatIgnoresItsContext(t *testing.T) {
	inBubble(t, func(t *testing.T, s *site) {
		stop := s.start(s.Another(), func(context.Context, string, int64) (int64, error) {
			time.Sleep(time.Minute)
			return 1, nil
		}, "a")
		time.Sleep(time.Second)
		signalled := time.Now()
		require.ErrorIs(t, stop(), context.DeadlineExceeded)
		require.InDelta(t, 25, time.Since(signalled).Seconds(), 0.5)
		_, err := s.TryLock(t.Context(), "tenant:a", ttl)
		require.ErrorIs(t, err, redislock.ErrNotAcquired, "the lock is not released under the batch")
		time.Sleep(ttl + time.Second)
		s.Hold("tenant:a", time.Second)
		time.Sleep(time.Minute)
		require.Zero(t, s.cursor("a"))
	})
}
