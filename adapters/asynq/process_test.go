package asynqlock_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hibiken/asynq"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"

	asynqlock "github.com/redislock/redislock/adapters/asynq"
)

// processWithin passes a task with the key "export" through a limit of n.
func processWithin(ctx context.Context, t *testing.T, locks *redislocktest.Manager, n int, handler func(context.Context) error) error {
	t.Helper()
	limit, err := asynqlock.Limit(locks.LockManager, n, byType)
	require.NoError(t, err)
	return limit(asynq.HandlerFunc(func(ctx context.Context, _ *asynq.Task) error { return handler(ctx) })).
		ProcessTask(ctx, asynq.NewTask("export", nil))
}

// requireRetried fails the test unless asynq retries a task that fails with err, and its ErrorHandler sees the cause.
func requireRetried(t *testing.T, err, cause error) {
	t.Helper()
	require.ErrorIs(t, err, cause)
	require.True(t, asynqlock.IsFailure(err))
	require.NotErrorIs(t, err, asynq.SkipRetry)
	require.NotErrorIs(t, err, asynq.RevokeTask)
}

func TestHandlerIsStoppedByABreakOrByALossAtALimitOfOne(t *testing.T) {
	const place, permit = "place", "permit"
	for _, c := range []struct {
		limit   int
		lock    string
		fault   error
		stopped bool
	}{
		{1, place, redislock.ErrLost, true},
		{3, place, redislock.ErrLost, false},
		{1, permit, redislock.ErrLost, false},
		{1, place, redislock.ErrBroken, true},
		{3, place, redislock.ErrBroken, true},
		{3, permit, redislock.ErrBroken, true},
	} {
		t.Run(fmt.Sprint("limit ", c.limit, ", ", c.lock, ", ", c.fault), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				for _, verdict := range []error{nil, asynq.SkipRetry, asynq.RevokeTask} {
					var cause error
					err := processWithin(t.Context(), t, locks, c.limit, func(ctx context.Context) error {
						key := map[string]string{place: redislock.FromContext(ctx).Key(), permit: "export:permits"}[c.lock]
						if errors.Is(c.fault, redislock.ErrBroken) {
							info, err := locks.Inspect(ctx, key)
							require.NoError(t, err)
							require.NoError(t, locks.Break(t.Context(), key, info.Holders[0].ID))
						} else {
							locks.Lose(key)
						}
						time.Sleep(6 * time.Second) // beyond a renewal
						cause = context.Cause(ctx)
						return verdict
					})
					if c.stopped {
						require.ErrorIs(t, cause, c.fault)
						requireRetried(t, err, c.fault)
					} else {
						require.NoError(t, cause)
						require.Equal(t, verdict, err)
					}
				}
			})
		})
	}
}

// The place that a task loses is that of the outer or the inner one of two limits.
func TestWhatAHandlerAsksOfItsContextDecidesNothing(t *testing.T) {
	const step = 6 * time.Second
	for name, handler := range map[string]func(context.Context){
		"never looks":           func(context.Context) { time.Sleep(step) },
		"asks Err when done":    func(ctx context.Context) { time.Sleep(step); _ = ctx.Err() },
		"asks Done, and dwells": func(ctx context.Context) { _ = ctx.Done(); time.Sleep(step) },
	} {
		for _, n := range []int{1, 2} {
			for _, keys := range [][]string{{"lost", "kept"}, {"kept", "lost"}} {
				t.Run(fmt.Sprint(name, ", limit ", n, keys), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						locks := redislocktest.New(t)
						locks.Hold("lost:1", time.Hour)
						mux := asynq.NewServeMux()
						for _, key := range keys {
							limit, err := asynqlock.Limit(locks.LockManager, n, func(*asynq.Task) string { return key })
							require.NoError(t, err)
							mux.Use(limit)
						}
						mux.HandleFunc("export", func(ctx context.Context, _ *asynq.Task) error { handler(ctx); return nil })
						time.AfterFunc(time.Second, func() { locks.Lose("lost:0") })
						if err := mux.ProcessTask(t.Context(), asynq.NewTask("export", nil)); n == 1 {
							requireRetried(t, err, redislock.ErrLost)
						} else {
							require.NoError(t, err)
						}
					})
				})
			}
		}
	}
}

// render is quoted by the README.
func render(ctx context.Context, task *asynq.Task) error {
	place := redislock.FromContext(ctx)
	ctx, cancel := place.Context(ctx) // also ends when the place is lost
	defer cancel()
	return renderOn(ctx, place.Key(), task.Payload()) // must return an error if it stops
}

// renderOn imitates a device that takes a minute.
func renderOn(ctx context.Context, _ string, _ []byte) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(time.Minute):
		return nil
	}
}

func TestHandlerThatNeedsItsPlaceCanStopWithIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locks.Hold("export:1", time.Hour)
		time.AfterFunc(time.Second, func() { locks.Lose("export:0") })
		err := processWithin(t.Context(), t, locks, 2, func(ctx context.Context) error { return render(ctx, asynq.NewTask("export", nil)) })
		requireRetried(t, err, redislock.ErrLost)
	})
}

func TestHandlerKeepsTheDeadlineAndTheValuesOfItsTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type tenant struct{}
		late, began := errors.New("late"), time.Now()
		ctx, cancel := context.WithTimeoutCause(context.WithValue(t.Context(), tenant{}, "ann"), time.Second, late)
		defer cancel()
		require.Equal(t, late, processWithin(ctx, t, redislocktest.New(t), 2, func(ctx context.Context) error {
			deadline, _ := ctx.Deadline()
			assert.Equal(t, time.Second, deadline.Sub(began))
			assert.Equal(t, "ann", ctx.Value(tenant{}))
			<-ctx.Done()
			assert.Equal(t, context.DeadlineExceeded, ctx.Err())
			return context.Cause(ctx)
		}))
	})
}

func TestTaskThatStopsBecauseItsManagerIsClosedFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		requireRetried(t, processWithin(t.Context(), t, locks, 1, func(ctx context.Context) error {
			require.NoError(t, locks.Close())
			<-ctx.Done()
			return nil
		}), redislock.ErrLost)
	})
}
