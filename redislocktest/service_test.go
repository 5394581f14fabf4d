package redislocktest_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

// This file is documentation: docs/testing.md quotes it.

// A shop is the service under test.
type shop struct {
	locks redislock.Doer // in production a *redislock.LockManager
	work  func(ctx context.Context) error
}

// ServeHTTP works on an order, unless somebody else does, and answers within 3 seconds:
// 2 for the lock and the work, and 1 more for the release.
func (s *shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), 2*time.Second)
	defer cancel()
	ran, err := s.locks.TryDo(ctx, "order:42", 10*time.Second, s.work)
	switch {
	case errors.Is(err, redislock.ErrUnavailable):
		w.WriteHeader(http.StatusServiceUnavailable)
	case err != nil:
		w.WriteHeader(http.StatusInternalServerError)
	case !ran:
		w.WriteHeader(http.StatusConflict)
	}
}

// Export is a job that takes long. It waits for its turn.
func (s *shop) Export(ctx context.Context) error {
	return s.locks.Do(ctx, "export", 30*time.Second, s.work, redislock.WithAutoRenew(time.Hour))
}

// order sends a request to a shop, and returns the status of the answer.
func order(s *shop) int {
	answer := httptest.NewRecorder()
	s.ServeHTTP(answer, httptest.NewRequest(http.MethodPost, "/orders/42", nil))
	return answer.Code
}

func quick(context.Context) error { return nil }

func long(ctx context.Context) error {
	select {
	case <-time.After(10 * time.Minute):
		return nil
	case <-ctx.Done(): // the lock was lost, or the caller has given up
		return context.Cause(ctx)
	}
}

func TestOrderLockedElsewhereIsAConflict(t *testing.T) {
	locks := redislocktest.New(t)
	s := &shop{locks: locks, work: quick}

	held := locks.Hold("order:42", 30*time.Second)
	if status := order(s); status != http.StatusConflict {
		t.Errorf("status %d while somebody else holds the lock", status)
	}
	held.Unlock()
	if status := order(s); status != http.StatusOK {
		t.Errorf("status %d once the lock is free", status)
	}
}

func TestExportStopsWhenItsLockIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := &shop{locks: locks, work: long}

		time.AfterFunc(time.Minute, func() { locks.Lose("export") })
		if err := s.Export(t.Context()); !errors.Is(err, redislock.ErrLost) {
			t.Errorf("the export ended with %v", err)
		}
	})
}

func TestOrderIsAnsweredInTimeWhileRedisHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := &shop{locks: locks, work: quick}

		locks.Slow(time.Hour)
		start := time.Now()
		if status := order(s); status != http.StatusServiceUnavailable {
			t.Errorf("status %d while Redis hangs", status)
		}
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("answered after %v", took)
		}
	})
}

func TestFinishedOrderSucceedsIfTheReleaseFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := &shop{locks: locks, work: func(context.Context) error { locks.Slow(time.Hour); return nil }}

		start := time.Now()
		if status := order(s); status != http.StatusOK || time.Since(start) > 3*time.Second {
			t.Errorf("status %d after %v", status, time.Since(start))
		}
	})
}

func TestOrdersAreTakenAgainOnceRedisIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := &shop{locks: locks, work: quick}

		locks.Down()
		if status := order(s); status != http.StatusServiceUnavailable {
			t.Errorf("status %d while Redis is down", status)
		}
		locks.Up()
		if status := order(s); status != http.StatusOK {
			t.Errorf("status %d once Redis is back", status)
		}
	})
}

func TestExportIsTakenOverWhenTheLeaseOfACrashedProcessEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := &shop{locks: locks, work: quick}

		locks.Hold("export", 30*time.Second) // and never unlocks
		start := time.Now()
		if err := s.Export(t.Context()); err != nil {
			t.Error(err)
		}
		if waited := time.Since(start); waited < 30*time.Second || waited > 31*time.Second {
			t.Errorf("taken over after %v", waited)
		}
	})
}

func TestOnlyOneOfTwoInstancesProcessesTheOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		var worked atomic.Int32
		work := func(context.Context) error {
			worked.Add(1)
			time.Sleep(time.Second)
			return nil
		}
		first, second := &shop{locks: locks, work: work}, &shop{locks: locks.Another(), work: work}

		go order(first)
		go order(second)
		time.Sleep(time.Minute)
		if n := worked.Load(); n != 1 {
			t.Errorf("%d instances worked on the order", n)
		}
	})
}

func TestStandbyTakesOverFromALeaderThatIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		leader, standby := locks.Elector("poller", 10*time.Second), locks.Another().Elector("poller", 10*time.Second)
		go leader.Run(t.Context())
		time.Sleep(time.Second)
		go standby.Run(t.Context())

		locks.CutOff(locks.LockManager)
		time.Sleep(11 * time.Second)
		if leader.IsLeader() || !standby.IsLeader() {
			t.Error("the standby has not taken over")
		}
	})
}

// A fake is a Doer whose locks are free, or taken, without any Redis.
type fake struct{ taken bool }

func (f fake) Do(ctx context.Context, _ string, _ time.Duration, fn func(context.Context) error, _ ...redislock.LockOption) error {
	if f.taken {
		return redislock.ErrNotAcquired
	}
	return fn(ctx)
}

func (f fake) TryDo(ctx context.Context, _ string, _ time.Duration, fn func(context.Context) error, _ ...redislock.LockOption) (bool, error) {
	if f.taken {
		return false, nil
	}
	return true, fn(ctx)
}

func TestOrderWithoutAnyRedis(t *testing.T) {
	if status := order(&shop{locks: fake{taken: true}}); status != http.StatusConflict {
		t.Errorf("status %d", status)
	}
}
