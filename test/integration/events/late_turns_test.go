package events

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestCrowdedKeyStaysUseful(t *testing.T) {
	harness.SkipIfShort(t)
	const lasts, work = 10 * time.Second, 210 * time.Millisecond
	check := func(t *testing.T, call crowdCall, newManager func() *redislock.LockManager) {
		var finished atomic.Int64
		counting := func(ctx context.Context, m *redislock.LockManager, caller int, job crowdJob) error {
			err := call(ctx, m, caller, job)
			if err == nil {
				finished.Add(1)
			}
			assert.NotErrorIs(t, err, redislock.ErrUnavailable)
			return err
		}
		crowd{every: 67 * time.Millisecond, work: work, managers: 2, call: counting}.visit(lasts, newManager)
		require.Greater(t, finished.Load(), int64(lasts/work)*8/10)
	}
	for name, call := range map[string]crowdCall{
		"Do": doOnSale(),
		"DoAll": func(ctx context.Context, m *redislock.LockManager, caller int, job crowdJob) error {
			return m.DoAll(ctx, []string{fmt.Sprint("cart", caller), "sale"}, time.Minute, job)
		},
		"permits": func(ctx context.Context, m *redislock.LockManager, _ int, job crowdJob) error {
			return m.Semaphore("sale", 2).Do(ctx, 2, time.Minute, job)
		},
		"readers between writers": func(ctx context.Context, m *redislock.LockManager, caller int, job crowdJob) error {
			if caller%2 == 0 {
				return m.Do(ctx, "sale", time.Minute, job)
			}
			return m.RDo(ctx, "sale", time.Minute, job)
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				check(t, call, func() *redislock.LockManager { return b.Another(t).Manager })
			})
		})
	}
	t.Run("quorum", func(t *testing.T) {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			check(t, doOnSale(), func() *redislock.LockManager { return q.Process().LockManager })
		})
	})
}

// A stage arranges single turns on the key "sale".
type stage struct {
	t *testing.T
	m *redislock.LockManager
}

// turn calls Do behind a holder, so that the turn comes after waits, with left until the deadline. The function needs work.
func (s stage) turn(waits, left, work time.Duration, opts ...redislock.LockOption) (began bool, err error) {
	holder := harness.Acquire(s.t, s.m, "sale", time.Minute)
	time.AfterFunc(waits, func() { assert.NoError(s.t, holder.Unlock()) })
	request, cancel := context.WithTimeout(s.t.Context(), waits+left)
	defer cancel()
	err = s.m.Do(request, "sale", time.Minute, func(ctx context.Context) error {
		began = true
		select {
		case <-time.After(work):
			return nil
		case <-ctx.Done():
			return errors.New("rolled back")
		}
	}, opts...)
	return began, err
}

// waste plays turns that are cut short after 200 ms. Three of them make Do ask for 400 ms.
func (s stage) waste(turns int) {
	for range turns {
		began, err := s.turn(time.Second, 200*time.Millisecond, time.Hour)
		require.True(s.t, began)
		require.Error(s.t, err)
	}
}

// beginsLate reports whether a function begins that has waited for long, and has 300 ms left.
func (s stage) beginsLate() bool {
	began, _ := s.turn(time.Second, 300*time.Millisecond, time.Hour)
	return began
}

func onStage(t *testing.T, test func(t *testing.T, s stage)) {
	t.Run("queue", func(t *testing.T) {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) { test(t, stage{t, b.Manager}) })
	})
	t.Run("quorum", func(t *testing.T) {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) { test(t, stage{t, q.Process().LockManager}) })
	})
}

func TestLateTurnIsPassedOn(t *testing.T) {
	onStage(t, func(t *testing.T, s stage) {
		s.waste(3)
		called := time.Now()
		began, err := s.turn(time.Second, 300*time.Millisecond, time.Hour)
		require.False(t, began)
		require.Less(t, time.Since(called), 1100*time.Millisecond)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, redislock.ErrUnavailable)
		require.ErrorContains(t, err, "the key is crowded")
		require.Zero(t, s.m.Stats().Held)
	})
}

func TestPassedTurnCountsAsAFailedCall(t *testing.T) {
	work := func(context.Context) error { return nil }
	for name, call := range map[string]func(context.Context, *redislock.LockManager) error{
		"Do": func(ctx context.Context, m *redislock.LockManager) error { return m.Do(ctx, "sale", time.Minute, work) },
		"RDo": func(ctx context.Context, m *redislock.LockManager) error {
			return m.RDo(ctx, "sale", time.Minute, work)
		},
		"DoAll": func(ctx context.Context, m *redislock.LockManager) error {
			return m.DoAll(ctx, []string{"sale"}, time.Minute, work)
		},
		"Do with a wait timeout": func(ctx context.Context, m *redislock.LockManager) error {
			return m.Do(ctx, "sale", time.Minute, work, redislock.WithWaitTimeout(1100*time.Millisecond))
		},
	} {
		t.Run(name, func(t *testing.T) {
			observed(t, func(t *testing.T, b *harness.Bubble, w *eventRecorder) {
				stage{t, b.Manager}.waste(3)
				holder := harness.Acquire(t, b.Another(t).Manager, "sale", time.Minute)
				time.AfterFunc(time.Second, func() { assert.NoError(t, holder.Unlock()) })
				before, told := b.Manager.Stats(), len(w.of("sale"))
				request, cancel := context.WithTimeout(t.Context(), 1300*time.Millisecond)
				defer cancel()
				err := call(request, b.Manager)
				require.ErrorContains(t, err, "the key is crowded")
				require.ErrorIs(t, err, redislock.ErrNotAcquired)
				require.Empty(t, b.Taken("sale"))

				want, after := before.Counts, b.Manager.Stats()
				want.Queued++
				want.Failed++
				want.Taken = after.Taken // DoAll tries its keys first
				require.Equal(t, want, after.Counts)
				events := w.of("sale")[told:]
				id := events[len(events)-1].ID // the holder and the try of DoAll have others
				events = slices.DeleteFunc(events, func(e redislock.Event) bool { return e.ID != id })
				require.Equal(t, []redislock.EventKind{redislock.EventQueued, redislock.EventFailed}, kindsOf(events))
				require.EqualError(t, events[1].Err, err.Error())
				require.Equal(t, time.Second, events[1].Wait)
			})
		})
	}
}

func TestPassedTurnKeepsNoMinHold(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		s := stage{t, b.Manager}
		s.waste(3)
		began, _ := s.turn(time.Second, 300*time.Millisecond, time.Hour, redislock.WithMinHold(time.Minute))
		require.False(t, began)
		require.Empty(t, b.Taken("sale"))
	})
}

func TestOtherTurnsBegin(t *testing.T) {
	harness.SkipIfShort(t)
	const ms = time.Millisecond
	finish := func(s stage, waits, left, work time.Duration) {
		_, err := s.turn(waits, left, work)
		require.NoError(s.t, err)
	}
	for name, test := range map[string]func(t *testing.T, s stage){
		"after two wasted turns": func(t *testing.T, s stage) { s.waste(2); require.True(t, s.beginsLate()) },
		"after three that were not in a row": func(t *testing.T, s stage) {
			s.waste(2)
			finish(s, time.Second, time.Second, 200*ms)
			s.waste(1)
			require.True(t, s.beginsLate())
		},
		"with enough time left": func(_ *testing.T, s stage) { s.waste(3); finish(s, time.Second, 450*ms, 200*ms) },
		"after a short wait":    func(_ *testing.T, s stage) { s.waste(3); finish(s, 100*ms, 300*ms, 200*ms) },
		"after a quick run": func(t *testing.T, s stage) {
			s.waste(3)
			finish(s, ms, time.Second, 10*ms)
			require.True(t, s.beginsLate())
		},
		"after many shorter runs": func(t *testing.T, s stage) {
			s.waste(3)
			finish(s, ms, time.Second, 150*ms)
			require.False(t, s.beginsLate())
			for range 5 {
				finish(s, ms, time.Second, 150*ms)
			}
			require.True(t, s.beginsLate())
		},
		"after a calm time": func(t *testing.T, s stage) { s.waste(3); time.Sleep(10 * time.Second); require.True(t, s.beginsLate()) },
	} {
		t.Run(name, func(t *testing.T) { onStage(t, test) })
	}
}
