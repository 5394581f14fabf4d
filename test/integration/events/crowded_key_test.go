package events

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/test/integration/harness"
)

const crowdWarning = "set WithWaitTimeout"

type (
	crowdJob  = func(context.Context) error
	crowdCall = func(ctx context.Context, m *redislock.LockManager, caller int, job crowdJob) error
)

// A crowd is callers that arrive at a steady rate, and leave after 2 s. By default, they are four times too many for their key.
type crowd struct {
	every, work time.Duration
	managers    int
	hangsUp     bool // the contexts have no deadline
	call        crowdCall
}

func (c crowd) visit(lasts time.Duration, newManager func() *redislock.LockManager) {
	managers := make([]*redislock.LockManager, max(c.managers, 1))
	for i := range managers {
		managers[i] = newManager()
	}
	if c.call == nil {
		c.call = doOnSale()
	}
	job := func(ctx context.Context) error {
		select {
		case <-time.After(cmp.Or(c.work, 510*time.Millisecond)):
			return nil
		case <-ctx.Done():
			return errors.New("rolled back") // does not match the context's error
		}
	}
	var callers sync.WaitGroup
	for i, began := 0, time.Now(); time.Since(began) < lasts; i++ {
		callers.Go(func() {
			request, cancel := context.WithTimeout(context.Background(), 2*time.Second)
			defer cancel()
			if c.hangsUp {
				connection, hangUp := context.WithCancel(context.Background())
				context.AfterFunc(request, hangUp)
				request = connection
			}
			_ = c.call(request, managers[i%len(managers)], i, job)
		})
		time.Sleep(cmp.Or(c.every, 127*time.Millisecond))
	}
	callers.Wait()
	synctest.Wait()
}

// log returns the default log of a visit to one server.
func (c crowd) log(t *testing.T, lasts time.Duration, opts ...redislock.Option) string {
	log := adaptertest.DefaultTranscript(t)
	harness.InBubbleOf(t, &harness.Bubble{Own: opts}, func(t *testing.T, b *harness.Bubble) {
		c.visit(lasts, func() *redislock.LockManager { return b.Another(t).Manager })
	})
	return log.String()
}

func doOnSale(opts ...redislock.LockOption) crowdCall {
	return func(ctx context.Context, m *redislock.LockManager, _ int, job crowdJob) error {
		return m.Do(ctx, "sale", time.Minute, job, opts...)
	}
}

func TestCrowdedKeyIsLogged(t *testing.T) {
	harness.SkipIfShort(t)
	const lasts, want = 8 * time.Second, crowdWarning + `.* key=sale` // the last caller leaves after 10 s
	for name, c := range map[string]crowd{
		"deadlines":     {},
		"hang-ups":      {hangsUp: true},
		"long work":     {every: 490 * time.Millisecond, work: 1200 * time.Millisecond},
		"many managers": {managers: 12},
		"many keys": {every: 61 * time.Millisecond, work: 1200 * time.Millisecond,
			call: func(ctx context.Context, m *redislock.LockManager, caller int, job crowdJob) error {
				return m.Do(ctx, fmt.Sprint("sale", caller/3), time.Minute, job)
			}},
		"DoAll": {call: func(ctx context.Context, m *redislock.LockManager, caller int, job crowdJob) error {
			return m.DoAll(ctx, []string{fmt.Sprint("cart", caller), "sale", fmt.Sprint("user", caller)}, time.Minute, job)
		}},
		"permits": {call: func(ctx context.Context, m *redislock.LockManager, _ int, job crowdJob) error {
			return m.Semaphore("sale", 2).Do(ctx, 1, time.Minute, job)
		}},
		"readers between writers": {call: func(ctx context.Context, m *redislock.LockManager, caller int, job crowdJob) error {
			if caller%2 == 0 {
				return m.Do(ctx, "sale", time.Minute, func(ctx context.Context) error { _ = job(ctx); return nil })
			}
			return m.RDo(ctx, "sale", time.Minute, job)
		}},
	} {
		t.Run(name, func(t *testing.T) { require.Regexp(t, want, c.log(t, lasts)) })
	}
	t.Run("polling", func(t *testing.T) {
		require.Regexp(t, want, crowd{}.log(t, lasts, redislock.WithPolling(50*time.Millisecond)))
	})
	t.Run("quorum", func(t *testing.T) {
		log := adaptertest.DefaultTranscript(t)
		harness.InQuorumBubble(t, 3, func(_ *testing.T, q *harness.QuorumBubble) {
			crowd{}.visit(lasts, func() *redislock.LockManager { return q.Process().LockManager })
		})
		require.Regexp(t, want, log.String())
	})
}

func TestCrowdedKeyIsLoggedOnceAMinute(t *testing.T) {
	harness.SkipIfShort(t)
	log := crowd{every: 490 * time.Millisecond, work: time.Second}.log(t, 110*time.Second)
	require.Equal(t, 2, strings.Count(log, crowdWarning))
}

func TestOtherLoadIsNotCalledACrowd(t *testing.T) {
	harness.SkipIfShort(t)
	for name, c := range map[string]crowd{
		"a short wait": {call: doOnSale(redislock.WithWaitTimeout(time.Second))},
		"a busy key":   {work: 135 * time.Millisecond},
		"a busy key and a few hang-ups": {work: 165 * time.Millisecond,
			call: func(ctx context.Context, m *redislock.LockManager, caller int, job crowdJob) error {
				ctx, hangUp := context.WithCancel(context.WithoutCancel(ctx))
				defer hangUp()
				return m.Do(ctx, "sale", time.Minute, func(ctx context.Context) error {
					if caller%8 == 0 {
						hangUp()
					}
					return job(ctx)
				})
			}},
		"slow work on free keys": {work: time.Hour, call: func(ctx context.Context, m *redislock.LockManager, caller int, job crowdJob) error {
			return m.Do(ctx, fmt.Sprint(caller), time.Minute, job)
		}},
		"slow work after a brief wait": {every: 1900 * time.Millisecond, work: time.Hour},
		"work that finishes anyway": {call: func(ctx context.Context, m *redislock.LockManager, _ int, job crowdJob) error {
			return m.Do(ctx, "sale", time.Minute, func(ctx context.Context) error { return job(context.WithoutCancel(ctx)) })
		}},
		"work that fails by itself": {call: func(ctx context.Context, m *redislock.LockManager, _ int, job crowdJob) error {
			return m.Do(context.WithoutCancel(ctx), "sale", time.Minute, func(ctx context.Context) error {
				return errors.Join(job(ctx), context.DeadlineExceeded)
			})
		}},
	} {
		t.Run(name, func(t *testing.T) { require.NotContains(t, c.log(t, 15*time.Second), crowdWarning) })
	}
}

func TestSlowRedisIsNotCalledACrowd(t *testing.T) {
	log := adaptertest.DefaultTranscript(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		b.Delay.Store(int64(100 * time.Millisecond))
		for i := range 30 {
			request, hangUp := context.WithCancel(t.Context())
			err := b.Manager.Do(request, fmt.Sprint(i), time.Minute, func(context.Context) error { hangUp(); return request.Err() })
			require.ErrorIs(t, err, context.Canceled)
		}
	})
	require.NotContains(t, log.String(), crowdWarning)
}

// Twenty functions have just got their turns after a long wait, and need different times to stop.
func TestShutdownIsNotCalledACrowd(t *testing.T) {
	harness.SkipIfShort(t)
	log := adaptertest.DefaultTranscript(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		serving, stop := context.WithCancel(t.Context())
		var callers sync.WaitGroup
		for i := range 60 {
			callers.Go(func() {
				_ = b.Manager.Do(serving, fmt.Sprint(i/3), time.Minute, func(ctx context.Context) error {
					select {
					case <-time.After(30 * time.Second):
					case <-ctx.Done():
						time.Sleep(time.Duration(i) * 100 * time.Millisecond)
					}
					return ctx.Err()
				})
			})
		}
		time.Sleep(31 * time.Second)
		stop()
		require.NoError(t, b.Manager.Shutdown(t.Context()))
		callers.Wait()
	})
	require.NotContains(t, log.String(), crowdWarning)
}
