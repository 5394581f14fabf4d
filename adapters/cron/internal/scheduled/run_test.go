package scheduled

import (
	"context"
	"sync"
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

// A laggingReplica imitates the replies to WAIT of a master whose replica confirms nothing until it has caught up.
type laggingReplica struct {
	caughtUp time.Time
	timeout  time.Duration
}

func (laggingReplica) DialHook(next redis.DialHook) redis.DialHook          { return next }
func (laggingReplica) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (r laggingReplica) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		err := next(ctx, cmds)
		if last := cmds[len(cmds)-1]; last.Name() == "wait" {
			time.Sleep(min(r.timeout, time.Until(r.caughtUp)))
			if !time.Now().Before(r.caughtUp) {
				last.(interface{ SetVal(any) }).SetVal(int64(1))
			}
		}
		return err
	}
}

// lagging returns a manager that waits for a replica, which catches up after lag.
func lagging(t *testing.T, site *redislocktest.Manager, lag, timeout time.Duration) *redislock.LockManager {
	t.Helper()
	client := site.Client()
	client.AddHook(laggingReplica{time.Now().Add(lag), timeout})
	return adaptertest.Manager(t, client, redislock.WithReplicas(1, timeout))
}

func TestOneInstanceStartsTheRunAfterALag(t *testing.T) {
	for name, c := range map[string]struct{ stall, lag, skew time.Duration }{
		"all at once":            {lag: 1200 * time.Millisecond},
		"between two tries":      {lag: 3 * time.Second, skew: 600 * time.Millisecond},
		"another is first":       {lag: 550 * time.Millisecond, skew: 600 * time.Millisecond},
		"a stall and then a lag": {stall: 13 * time.Second, lag: 17 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				site := redislocktest.New(t)
				site.Slow(c.stall)
				time.AfterFunc(c.stall, func() { site.Slow(0) })
				var instances sync.WaitGroup
				var started atomic.Int32
				for i := range time.Duration(3) {
					run := Run{Locks: lagging(t, site, c.lag, 500*time.Millisecond)}
					instances.Go(func() {
						time.Sleep(i * c.skew)
						if _, err := run.Try(t.Context(), "mark", time.Minute); err == nil {
							started.Add(1)
						}
					})
				}
				instances.Wait()
				require.EqualValues(t, 1, started.Load())
			})
		})
	}
}

func TestTryGivesUpOnMissingReplicas(t *testing.T) {
	for name, c := range map[string]struct{ context, due, want time.Duration }{
		"by itself":               {time.Hour, time.Hour, 5 * time.Second},
		"with its context":        {time.Second, time.Hour, time.Second},
		"when the run is overdue": {time.Hour, time.Second, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), c.context)
				defer cancel()
				began, retries := time.Now(), 0
				run := Run{
					Locks: lagging(t, redislocktest.New(t), time.Hour, 10*time.Millisecond),
					IsDue: func() bool { retries++; return time.Since(began) < c.due },
				}
				_, err := run.Try(ctx, "mark", time.Minute)
				require.ErrorContains(t, err, "0 of 1 replicas")
				require.WithinDuration(t, began.Add(c.want), time.Now(), 300*time.Millisecond)
				require.LessOrEqual(t, retries, 20)
			})
		})
	}
}

func TestEveryKindOfCallSaysThatItIsUnconfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttl = time.Minute
		ctx, site := t.Context(), redislocktest.New(t)
		locks := lagging(t, site, time.Hour, 500*time.Millisecond)
		errOf := func(_ any, err error) error { return err }
		work := func(context.Context) error { return nil }
		for call, err := range map[string]error{
			"TryLock":    errOf(locks.TryLock(ctx, "a", ttl)),
			"TryDo":      errOf(locks.TryDo(ctx, "b", ttl, work)),
			"TryRLock":   errOf(locks.TryRLock(ctx, "c", ttl)),
			"TryAcquire": errOf(locks.Semaphore("d", 2).TryAcquire(ctx, 1, ttl)),
			"TryLockAll": errOf(locks.TryLockAll(ctx, []string{"e", "f"}, ttl)),
			"Do":         locks.Do(ctx, "g", ttl, work, redislock.WithWaitTimeout(time.Second)),
			"RLock":      locks.RLock(ctx, "h", ttl).Wait().Err,
			"Acquire":    errOf(locks.Semaphore("i", 2).Acquire(ctx, 1, ttl)),
			"DoAll":      locks.DoAll(ctx, []string{"j", "k"}, ttl, work),
		} {
			require.True(t, IsUnconfirmed(err), "%s: %v", call, err)
			require.False(t, IsTaken(err) || isTimeout(err), "%s: %v", call, err)
		}
		site.Hold("taken", ttl)
		require.False(t, IsUnconfirmed(errOf(locks.TryLock(ctx, "taken", ttl))))
	})
}
