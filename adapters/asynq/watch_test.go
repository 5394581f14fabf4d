package asynqlock_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hibiken/asynq"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"

	asynqlock "github.com/redislock/redislock/adapters/asynq"
)

// query takes d, or stops with a context that it derives.
func query(ctx context.Context, d time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	<-ctx.Done()
}

// Each handler returns nil. The place that it loses is that of its only limit, or of the outer or the inner one of two.
func TestTaskThatLosesItsPlaceFailsOnlyIfItMayHaveStopped(t *testing.T) {
	const step = 20 * time.Second
	for name, c := range map[string]struct {
		handler func(context.Context)
		fails   bool
	}{
		"stops at Done":         {func(ctx context.Context) { <-ctx.Done() }, true},
		"stops, and cleans up":  {func(ctx context.Context) { <-ctx.Done(); time.Sleep(900 * time.Millisecond) }, true},
		"ignores failed calls":  {func(ctx context.Context) { query(ctx, step); time.Sleep(step); query(ctx, step) }, true},
		"asks Err after a step": {func(ctx context.Context) { time.Sleep(step); _ = ctx.Err() }, true},
		"asks Err at the start": {func(ctx context.Context) { _ = ctx.Err(); time.Sleep(step) }, false},
		"never looks":           {func(context.Context) { time.Sleep(step) }, false},
		"loads, and then works": {func(ctx context.Context) { query(ctx, time.Millisecond); time.Sleep(step) }, false},
		"cancels a timeout at its end": {func(ctx context.Context) {
			_, cancel := context.WithTimeout(ctx, time.Hour)
			defer cancel()
			time.Sleep(step)
		}, false},
	} {
		for _, keys := range [][]string{{"lost"}, {"lost", "kept"}, {"kept", "lost"}} {
			t.Run(fmt.Sprint(name, keys), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					locks := redislocktest.New(t)
					mux := asynq.NewServeMux()
					for _, key := range keys {
						limit, err := asynqlock.Limit(locks.LockManager, 1, func(*asynq.Task) string { return key })
						require.NoError(t, err)
						mux.Use(limit)
					}
					mux.HandleFunc("export", func(ctx context.Context, _ *asynq.Task) error { c.handler(ctx); return nil })
					time.AfterFunc(3*time.Second, func() { locks.Lose("lost:0") })
					err := mux.ProcessTask(t.Context(), asynq.NewTask("export", nil))
					if c.fails {
						require.ErrorIs(t, err, redislock.ErrLost)
						require.True(t, asynqlock.IsFailure(err))
					} else {
						require.NoError(t, err)
					}
				})
			})
		}
	}
}

func TestTaskThatStopsBecauseItsManagerIsClosedFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		limit, err := asynqlock.Limit(locks.LockManager, 1, byType)
		require.NoError(t, err)
		err = limit(asynq.HandlerFunc(func(ctx context.Context, _ *asynq.Task) error {
			require.NoError(t, locks.Close())
			<-ctx.Done()
			return nil
		})).ProcessTask(t.Context(), asynq.NewTask("export", nil))
		require.ErrorIs(t, err, redislock.ErrLost)
	})
}
