package idempotency_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

// lasts waits for d, and reports whether ctx has outlasted it.
func lasts(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// sendLater sends a request in the background.
func sendLater(h http.Handler) <-chan *httptest.ResponseRecorder {
	answer := make(chan *httptest.ResponseRecorder, 1)
	go func() { answer <- send(h, "key", "tea") }()
	return answer
}

// Redis forgets the lock twice, and a retry waits behind the third lock for more than a lease.
func TestHandlerGoesOnWhenRedisForgetsItsLock(t *testing.T) {
	for name, status := range map[string]int{"201": 201, "200": 200, "a redirect": 303, "silence": 0} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, log := redislocktest.New(t), new(adaptertest.Transcript)
				config := forCaller(locks, "ann")
				config.Wait, config.Logger = time.Hour, log.Logger()
				var runs, orders atomic.Int32
				handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					runs.Add(1)
					if !lasts(r.Context(), 2*time.Minute) {
						io.WriteString(w, `{"errors":["cancelled"]}`)
						return
					}
					if orders.Add(1); status != 0 {
						w.WriteHeader(status)
						io.WriteString(w, "done")
					}
				})
				answer := sendLater(behind(t, config, handler))
				time.Sleep(time.Second)
				key := lockKey(t, locks)
				for range 2 {
					locks.Lose(key)
					time.Sleep(15 * time.Second)
				}
				config.Locks = locks.Another()
				retry, first := send(behind(t, config, handler), "key", "tea"), <-answer
				require.EqualValues(t, 1, orders.Load())
				require.EqualValues(t, 1, runs.Load())
				require.Equal(t, max(status, http.StatusOK), first.Code)
				require.Equal(t, first.Code, retry.Code)
				require.Equal(t, first.Body.String(), retry.Body.String())
				require.Zero(t, locks.Client().Exists(t.Context(), key).Val())
				if status == 0 { // something else may have made it give up
					require.Contains(t, log.String(), emptySuccess)
				} else {
					require.Empty(t, log.String())
				}
			})
		})
	}
}

// The responses may have a client of their own, which finds Redis again later than the manager does.
func TestHandlerGoesOnIfTheResponsesAreBackASecondLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, answers := redislocktest.New(t), redislocktest.New(t)
		config := forCaller(answers, "ann")
		config.Locks = locks.LockManager
		refuse := new(refuseReads)
		config.Redis.AddHook(refuse)
		send(behind(t, config, &shop{status: http.StatusCreated, work: func(ctx context.Context, _ int32) {
			refuse.Store(true)
			lock := redislock.FromContext(ctx)
			locks.Lose(lock.Key())
			<-lock.Done()
			time.AfterFunc(1200*time.Millisecond, func() { refuse.Store(false) })
			require.True(t, lasts(ctx, time.Minute), context.Cause(ctx))
		}}), "key", "tea")
	})
}

// refuseReads imitates a client that fails without a dial, as go-redis does after many failed ones.
type refuseReads struct{ atomic.Bool }

func (*refuseReads) DialHook(next redis.DialHook) redis.DialHook          { return next }
func (*refuseReads) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (r *refuseReads) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if r.Load() {
			return errors.New("refused")
		}
		return next(ctx, cmds)
	}
}

func TestHandlerIsStoppedIfAForgottenKeyIsNotSafeToTake(t *testing.T) {
	// Each function runs at the moment of the loss, before the holder has learned of it.
	for name, then := range map[string]func(t *testing.T, locks, answers *redislocktest.Manager, key string){
		"another has it": func(_ *testing.T, locks, _ *redislocktest.Manager, key string) { locks.Hold(key, time.Hour) },
		"a retry has come and gone": func(t *testing.T, locks, answers *redislocktest.Manager, _ string) {
			config := forCaller(answers, "ann")
			config.Locks = locks.Another()
			requireOrder(t, send(behind(t, config, &shop{status: http.StatusCreated}), "key", "tea"), 1, "tea")
		},
		"the responses cannot be read": func(_ *testing.T, _, answers *redislocktest.Manager, _ string) { answers.Down() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, answers := redislocktest.New(t), redislocktest.New(t)
				config := forCaller(answers, "ann")
				config.Locks = locks.LockManager
				var cause error
				answer := sendLater(behind(t, config, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
					lasts(r.Context(), 20*time.Second)
					cause = context.Cause(r.Context())
				})))
				synctest.Wait()
				key := lockKey(t, locks)
				locks.CutOff(locks.LockManager)
				locks.Lose(key)
				then(t, locks, answers, key)
				locks.Reconnect(locks.LockManager)
				requireProblem(t, <-answer, http.StatusServiceUnavailable, "")
				require.ErrorIs(t, cause, redislock.ErrLost)
				require.NoError(t, locks.Shutdown(t.Context()), "it would wait for a lock that is left")
			})
		})
	}
}

func TestHandlerGoesOnWithoutALockOnlyBriefly(t *testing.T) {
	for name, c := range map[string]struct {
		lose func(locks *redislocktest.Manager, lock *redislock.Lock)
		want time.Duration
	}{
		"forgotten, and then Redis is silent": {func(locks *redislocktest.Manager, lock *redislock.Lock) {
			locks.Slow(500 * time.Millisecond)
			locks.Lose(lock.Key())
			<-lock.Done()
			locks.Slow(time.Hour)
		}, 5 * time.Second},
		"the lease has run out": {func(locks *redislocktest.Manager, lock *redislock.Lock) {
			locks.Slow(time.Hour)
			<-lock.Done()
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				send(behind(t, forCaller(locks, "ann"), http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
					c.lose(locks, redislock.FromContext(r.Context()))
					lost := time.Now()
					lasts(r.Context(), time.Minute)
					require.Equal(t, c.want, time.Since(lost))
				})), "key", "tea")
			})
		})
	}
}

// A new token would pass a fence that a retry has raised in between.
func TestHandlerThatAsksAForgottenLockFindsItLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, runs := redislocktest.New(t), 0
		h := behind(t, forCaller(locks, "ann"), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if runs++; runs > 1 {
				w.WriteHeader(http.StatusCreated)
				return
			}
			lock := redislock.FromContext(r.Context())
			locks.Lose(lock.Key())
			require.True(t, lasts(r.Context(), 15*time.Second))
			require.Same(t, lock, redislock.FromContext(r.Context()))
			require.ErrorIs(t, lock.Err(), redislock.ErrLost)
			w.WriteHeader(http.StatusConflict)
		}))
		require.Equal(t, http.StatusConflict, send(h, "key", "tea").Code)
		require.Equal(t, http.StatusCreated, send(h, "key", "tea").Code, "the error is not stored")
	})
}

// The key is taken again, but the handler goes by a lock that stays lost.
func TestHandlerThatGivesUpForAForgottenLockRunsAgain(t *testing.T) {
	asks := func(ctx context.Context, _ *redislocktest.Manager) error {
		lock := redislock.FromContext(ctx)
		time.Sleep(15 * time.Second)
		return lock.Err()
	}
	for name, c := range map[string]struct {
		work   func(context.Context, *redislocktest.Manager) error
		giveUp func(http.ResponseWriter)
		want   int
	}{
		"silence": {asks, func(http.ResponseWriter) {}, http.StatusServiceUnavailable},
		"silence after a lock of its own": {func(ctx context.Context, locks *redislocktest.Manager) error {
			return locks.Do(ctx, "card", time.Minute, func(context.Context) error {
				time.Sleep(15 * time.Second)
				return errors.New("Redis was away")
			})
		}, func(http.ResponseWriter) {}, http.StatusServiceUnavailable},
		"a late error status": {asks, func(w http.ResponseWriter) {
			w.WriteHeader(http.StatusOK)
			w.WriteHeader(http.StatusInternalServerError)
		}, http.StatusOK},
		"a short body": {asks, func(w http.ResponseWriter) {
			w.Header().Set("Content-Length", "4")
			io.WriteString(w, "do")
		}, http.StatusOK},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, runs := redislocktest.New(t), 0
				h := behind(t, forCaller(locks, "ann"), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if runs++; runs > 1 {
						w.WriteHeader(http.StatusCreated)
						return
					}
					locks.Lose(lockKey(t, locks))
					require.Error(t, c.work(r.Context(), locks))
					require.NoError(t, r.Context().Err())
					c.giveUp(w)
				}))
				require.Equal(t, c.want, send(h, "key", "tea").Code)
				require.Equal(t, http.StatusCreated, send(h, "key", "tea").Code)
			})
		})
	}
}

func TestPanicReleasesALockThatWasTakenAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		var key string
		h := behind(t, forCaller(locks, "ann"), &shop{work: func(context.Context, int32) {
			locks.Lose(lockKey(t, locks))
			time.Sleep(15 * time.Second)
			key = lockKey(t, locks)
			panic(http.ErrAbortHandler)
		}})
		require.PanicsWithValue(t, http.ErrAbortHandler, func() { send(h, "key", "tea") })
		require.Zero(t, locks.Client().Exists(t.Context(), key).Val())
	})
}
