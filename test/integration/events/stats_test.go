package events

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// classOf is the class of a key: what stands before the first colon.
func classOf(key string) string {
	name, _, _ := strings.Cut(key, ":")
	return name
}

func TestStatsReflectCurrentState(t *testing.T) {
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithClass(classOf)}}, func(t *testing.T, b *harness.Bubble) {
		order := harness.Acquire(t, b.Manager, "order:1", time.Hour)
		report := harness.Acquire(t, b.Manager, "report:1", time.Hour)
		first := b.Manager.Lock(ctx, "order:1", time.Hour)
		time.Sleep(time.Minute)
		second := b.Manager.Lock(ctx, "order:1", time.Hour)
		third := b.Manager.Lock(ctx, "report:1", time.Hour)
		time.Sleep(time.Second)

		s := b.Manager.Stats()
		require.Equal(t, redislock.Counts{Waiting: 3, Held: 2, OldestWait: 61 * time.Second, Acquired: 2, Queued: 3}, s.Counts)
		require.Equal(t, map[string]redislock.Counts{
			"order":  {Waiting: 2, Held: 1, OldestWait: 61 * time.Second, Acquired: 1, Queued: 2},
			"report": {Waiting: 1, Held: 1, OldestWait: time.Second, Acquired: 1, Queued: 1},
		}, s.Classes)
		require.Zero(t, s.Requests)

		require.NoError(t, order.Unlock())
		require.NoError(t, first.Unlock())
		require.NoError(t, second.Unlock())
		require.NoError(t, report.Unlock())
		require.NoError(t, third.Unlock())
		synctest.Wait()
		require.Equal(t, redislock.Counts{
			Acquired: 5, Handovers: 3, Queued: 3, WaitDuration: 63 * time.Second, Released: 5,
		}, b.Manager.Stats().Counts)
		require.NoError(t, b.Manager.Close())
		require.EqualValues(t, 5, b.Manager.Stats().Released, "after Close, too")
	})
}

// A figure that Add forgets would be missing in the sum over all keys, and in metrics.
func TestStatsAddSumsEveryField(t *testing.T) {
	var one redislock.Counts
	fields := reflect.ValueOf(&one).Elem()
	for i := range fields.NumField() {
		if f := fields.Field(i); f.CanInt() {
			f.SetInt(int64(i + 1))
		} else {
			f.SetUint(uint64(i + 1))
		}
	}
	require.Equal(t, one, redislock.Counts{}.Add(one))
	require.Equal(t, one, one.Add(redislock.Counts{}))
	require.Equal(t, 2*one.Held, one.Add(one).Held)
}

// Metrics by class bear no unbounded number of them.
func TestKeyClassCountIsBounded(t *testing.T) {
	harness.SkipIfShort(t)
	same := func(key string) string { return key }
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithClass(same)}}, func(t *testing.T, b *harness.Bubble) {
		for i := range 150 {
			require.NoError(t, harness.Acquire(t, b.Manager, fmt.Sprint("key", i), time.Minute).Unlock())
		}
		s := b.Manager.Stats()
		require.Len(t, s.Classes, 101)
		require.EqualValues(t, 50, s.Classes["other"].Acquired)
		require.EqualValues(t, 150, s.Acquired)
	})
}

func TestObservabilityOptionsAreValidated(t *testing.T) {
	client := redis.NewClient(&redis.Options{Addr: miniredis.RunT(t).Addr()})
	defer client.Close()
	for text, opt := range map[string]redislock.Option{
		"observer is nil":               redislock.WithObserver(nil),
		"class function is nil":         redislock.WithClass(nil),
		"slow wait is 0s: want 1ms":     redislock.WithSlowWait(0),
		"slow wait is -1s: want 1ms or": redislock.WithSlowWait(-time.Second),
	} {
		_, err := redislock.NewLockManager(client, opt)
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		require.ErrorContains(t, err, text)
	}
}

func TestTakenCountsOnlyKeysThatWereTaken(t *testing.T) {
	for name, c := range map[string]struct {
		own     []redislock.Option
		prepare func(t *testing.T, b *harness.Bubble) context.Context
		taken   uint64
	}{
		"another holder": {taken: 1, prepare: func(t *testing.T, b *harness.Bubble) context.Context {
			harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
			return ctx
		}},
		"the context's own lock": {taken: 1, prepare: func(t *testing.T, b *harness.Bubble) context.Context {
			held, cancel := harness.Acquire(t, b.Manager, "key", time.Hour).Context(ctx)
			t.Cleanup(cancel)
			return held
		}},
		"no replica": {own: []redislock.Option{redislock.WithReplicas(1, time.Second)}},
		"no answer within the TTL": {prepare: func(t *testing.T, b *harness.Bubble) context.Context {
			b.Delay.Store(int64(2 * time.Second))
			return ctx
		}},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubbleOf(t, &harness.Bubble{Own: c.own}, func(t *testing.T, b *harness.Bubble) {
				parent := ctx
				if c.prepare != nil {
					parent = c.prepare(t, b)
				}
				_, err := b.Manager.TryLock(parent, "key", time.Second)
				require.ErrorIs(t, err, redislock.ErrNotAcquired)
				require.Equal(t, c.taken, b.Manager.Stats().Taken)
				require.Equal(t, 1-c.taken, b.Manager.Stats().Failed)
				b.Delay.Store(0)
				time.Sleep(time.Minute)
			})
		})
	}
}
