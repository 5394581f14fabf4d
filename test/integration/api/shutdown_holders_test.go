package api

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

const shutdownTime = 20 * time.Second

func shutDownInTime(t *testing.T, m *redislock.LockManager) <-chan error {
	bounded, cancel := context.WithTimeout(ctx, shutdownTime)
	t.Cleanup(cancel)
	return shutDown(bounded, m)
}

// begin makes a call in the background, and returns where its result comes.
func begin(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	synctest.Wait()
	return result
}

// job holds a key, and returns a context of the lock that does not end with it.
func (p pair) job(t *testing.T) (*redislock.Lock, context.Context) {
	l := harness.Acquire(t, p.own, "job", time.Hour)
	return l, context.WithoutCancel(harness.InsideOf(t, l))
}

func noWork(context.Context) error { return nil }

// onEachWaitingCall runs a test with each call that waits for "entry".
func onEachWaitingCall(t *testing.T, test func(t *testing.T, p pair, call func(context.Context) error)) {
	for name, c := range map[string]struct {
		shared bool
		call   func(context.Context, *redislock.LockManager) error
	}{
		"Do": {false, func(ctx context.Context, m *redislock.LockManager) error {
			return m.Do(ctx, "entry", time.Minute, noWork)
		}},
		"DoAll": {false, func(ctx context.Context, m *redislock.LockManager) error {
			return m.DoAll(ctx, []string{"entry", "later"}, time.Minute, noWork)
		}},
		"Once": {false, func(ctx context.Context, m *redislock.LockManager) error {
			_, err := new(cache).once(ctx, m)
			return err
		}},
		"RDo": {true, func(ctx context.Context, m *redislock.LockManager) error {
			return m.RDo(ctx, "entry", time.Minute, noWork)
		}},
		"permit": {true, func(ctx context.Context, m *redislock.LockManager) error {
			return m.Semaphore("entry", 2).Do(ctx, 1, time.Minute, noWork)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			onEachBackend(t, func(t *testing.T, p pair) {
				if p.shares || !c.shared {
					test(t, p, func(ctx context.Context) error { return c.call(ctx, p.own) })
				}
			})
		})
	}
}

func TestShutdownServesHoldersForHalfItsTime(t *testing.T) {
	onEachWaitingCall(t, func(t *testing.T, p pair, call func(context.Context) error) {
		job, inJob := p.job(t)
		stopped := shutDownInTime(t, p.own)
		require.NoError(t, call(inJob))
		require.NoError(t, call(p.own.Session(inJob)))
		require.ErrorIs(t, call(ctx), redislock.ErrClosed)

		time.Sleep(shutdownTime/2 - time.Second)
		require.NoError(t, call(inJob))
		time.Sleep(2 * time.Second)
		require.ErrorIs(t, call(inJob), redislock.ErrClosed)
		require.Empty(t, stopped)
		require.NoError(t, job.Unlock())
		require.NoError(t, <-stopped)
	})
}

func TestShutdownKeepsOnlyHoldersWaiting(t *testing.T) {
	harness.SkipIfShort(t)
	onEachWaitingCall(t, func(t *testing.T, p pair, call func(context.Context) error) {
		job, inJob := p.job(t)
		blocker := harness.Acquire(t, p.other, "entry", time.Hour)
		var plain, nested []<-chan error
		for range 4 {
			plain = append(plain, begin(func() error { return call(ctx) }))
		}
		for range 4 {
			nested = append(nested, begin(func() error { return call(inJob) }))
		}
		stopped := shutDownInTime(t, p.own)
		for _, result := range plain {
			require.ErrorIs(t, <-result, redislock.ErrClosed)
		}
		time.Sleep(time.Second)
		require.NoError(t, blocker.Unlock())
		for _, result := range nested {
			require.NoError(t, <-result)
		}
		require.NoError(t, job.Unlock())
		require.NoError(t, <-stopped)
	})
}

func TestShutdownSplitsAGroupOfReaders(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		job, inJob := pair{own: b.Manager}.job(t)
		blocker := harness.Acquire(t, b.Another(t).Manager, "entry", time.Hour)
		b.Delay.Store(int64(time.Millisecond)) // so that the readers arrive while the first one's request is in flight
		var plain, nested []*redislock.Lock
		for range 4 {
			plain, nested = append(plain, b.Manager.RLock(ctx, "entry", time.Minute)), append(nested, b.Manager.RLock(inJob, "entry", time.Minute))
		}
		time.Sleep(time.Second)
		stopped := shutDownInTime(t, b.Manager)
		require.NoError(t, blocker.Unlock())
		for i := range plain {
			require.ErrorIs(t, plain[i].Wait().Err, redislock.ErrClosed)
			require.NoError(t, nested[i].Wait().Err)
		}
		require.Equal(t, nested[2].Value(), nested[3].Value(), "they are one group")
		for _, l := range append(nested, job) {
			require.NoError(t, l.Unlock())
		}
		require.NoError(t, <-stopped)
		require.False(t, b.Server.Exists("entry"))
	})
}

func TestShutdownEndsAHoldersWaitAtHalfItsTime(t *testing.T) {
	harness.SkipIfShort(t)
	onEachWaitingCall(t, func(t *testing.T, p pair, call func(context.Context) error) {
		job, inJob := p.job(t)
		defer harness.Acquire(t, p.other, "entry", time.Hour).Unlock()
		began, stopped := time.Now(), shutDownInTime(t, p.own)
		require.ErrorIs(t, call(inJob), redislock.ErrClosed)
		require.Equal(t, shutdownTime/2, time.Since(began))
		require.NoError(t, job.Unlock())
		require.NoError(t, <-stopped)
	})
}

func TestShutdownDoesNotWaitForWhatAHolderLeavesWaiting(t *testing.T) {
	onEachWaitingCall(t, func(t *testing.T, p pair, call func(context.Context) error) {
		job, inJob := p.job(t)
		blocker := harness.Acquire(t, p.other, "entry", time.Hour)
		left := begin(func() error { return call(inJob) })
		began, stopped := time.Now(), shutDownInTime(t, p.own)
		require.NoError(t, job.Unlock())
		require.NoError(t, <-stopped)
		require.ErrorIs(t, <-left, redislock.ErrClosed)
		require.Less(t, time.Since(began), time.Second)
		require.NoError(t, blocker.Unlock())
		require.NoError(t, p.other.Do(ctx, "entry", time.Minute, noWork, redislock.WithWaitTimeout(time.Second)))
	})
}

// Close would try only a few times to take the call out of the queue.
func TestShutdownWaitsForTheCleanupOfWhatAHolderLeavesWaiting(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		job := harness.Acquire(t, b.Manager, "job", 2*time.Second)
		harness.Acquire(t, b.Another(t).Manager, "entry", time.Hour)
		left := b.Manager.Lock(context.WithoutCancel(harness.InsideOf(t, job)), "entry", time.Minute)
		synctest.Wait()
		stopped := shutDownInTime(t, b.Manager)
		b.Server.SetError("LOADING Redis is loading the dataset in memory")
		require.ErrorIs(t, left.Wait().Err, redislock.ErrClosed) // once the job's lease is over
		time.Sleep(3 * time.Second)
		b.Server.SetError("")
		require.NoError(t, <-stopped)
	})
}

func TestShutdownRefusesWhoIsNoHolder(t *testing.T) {
	onEachBackend(t, func(t *testing.T, p pair) {
		job, inJob := p.job(t)
		former := harness.Acquire(t, p.own, "former", time.Hour)
		inFormer := context.WithoutCancel(harness.InsideOf(t, former))
		foreign := harness.Acquire(t, p.other, "foreign", time.Hour)
		defer foreign.Unlock()
		inForeign := harness.InsideOf(t, foreign)
		leading := make(chan context.Context, 1)
		resign, letGo := context.WithCancel(ctx)
		defer letGo()
		led := begin(func() error {
			return p.own.Lead(ctx, "leader", time.Minute, func(term context.Context) error {
				leading <- context.WithoutCancel(term)
				<-resign.Done()
				return nil
			})
		})
		inTerm := <-leading
		stopped := shutDownInTime(t, p.own)
		require.NoError(t, former.Unlock())

		for name, within := range map[string]context.Context{"released": inFormer, "of another manager": inForeign, "of a leader": inTerm} {
			require.ErrorIs(t, p.own.Do(within, "entry", time.Minute, noWork), redislock.ErrClosed, name)
		}
		require.ErrorIs(t, p.own.Lead(inJob, "entry", time.Minute, noWork), redislock.ErrClosed)
		ran, err := p.own.TryDo(inJob, "entry", time.Minute, noWork)
		require.NoError(t, err)
		require.True(t, ran)
		letGo()
		<-led
		require.NoError(t, job.Unlock())
		require.NoError(t, <-stopped)
	})
}

func TestHoldersAreRefusedWithoutADeadline(t *testing.T) {
	for name, stop := range map[string]func(*testing.T, *redislock.LockManager){
		"Shutdown":            func(_ *testing.T, m *redislock.LockManager) { shutDown(ctx, m) },
		"and then a deadline": func(t *testing.T, m *redislock.LockManager) { shutDown(ctx, m); shutDownInTime(t, m) },
		"after a deadline":    func(t *testing.T, m *redislock.LockManager) { shutDownInTime(t, m); shutDown(ctx, m) },
		"Close":               func(t *testing.T, m *redislock.LockManager) { shutDownInTime(t, m); require.NoError(t, m.Close()) },
	} {
		t.Run(name, func(t *testing.T) {
			onEachBackend(t, func(t *testing.T, p pair) {
				job, inJob := p.job(t)
				defer harness.Acquire(t, p.other, "entry", time.Hour).Unlock()
				waiter, began := p.own.Lock(inJob, "entry", time.Minute), time.Now()
				stop(t, p.own)
				require.ErrorIs(t, waiter.Wait().Err, redislock.ErrClosed)
				require.Less(t, time.Since(began), time.Second)
				require.ErrorIs(t, p.own.Do(inJob, "free", time.Minute, noWork), redislock.ErrClosed)
				require.NoError(t, job.Unlock())
			})
		})
	}
}
