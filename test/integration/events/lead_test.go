package events

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// The result of the function is that of Lead, and the next leads at once, with a higher token.
func TestNextLeaderStartsWhenTheFunctionReturns(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		failure := errors.New("failure")
		terms, result := harness.Lead(ctx, b.Manager, time.Minute)
		first := <-terms
		others, otherResult := harness.Lead(ctx, b.Another(t).Manager, time.Minute)
		time.Sleep(time.Hour)
		require.NoError(t, first.Ctx.Err(), "the lease is renewed")
		require.Empty(t, others)
		start := time.Now()
		first.Result <- failure
		require.Equal(t, failure, <-result)
		second := <-others
		require.Equal(t, start, time.Now())
		require.Greater(t, second.Token(), first.Token())
		second.Result <- nil
		require.NoError(t, <-otherResult)
		require.False(t, b.Server.Exists("key"))
	})
}

// G17: a leader that resigns remains the leader until its function has returned, however long that takes, and the log
// says so. Then the next candidate leads at once.
func TestNoNewLeaderWhileTheOldFunctionRuns(t *testing.T) {
	harness.SkipIfShort(t)
	log := new(harness.LogBuffer)
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithLogger(log.Logger())}}, func(t *testing.T, b *harness.Bubble) {
		short, resign := context.WithCancel(ctx)
		terms, result := harness.Lead(short, b.Manager, 30*time.Second)
		first := <-terms
		others, otherResult := harness.Lead(ctx, b.Another(t).Manager, 30*time.Second)
		time.Sleep(time.Minute)
		resign()
		<-first.Ctx.Done()
		require.ErrorIs(t, context.Cause(first.Ctx), context.Canceled)
		time.Sleep(10*time.Minute + time.Second)
		require.Empty(t, others)
		require.Equal(t, 20, strings.Count(log.String(), "does not return although its context has ended"))
		start := time.Now()
		first.Result <- nil
		require.NoError(t, <-result)
		second := <-others
		require.Equal(t, start, time.Now())
		time.Sleep(time.Hour)
		require.Equal(t, 20, strings.Count(log.String(), "does not return"))
		second.Result <- nil
		require.NoError(t, <-otherResult)
	})
}

// G17: a leader that Redis does not hear from any more knows that it is over before another
// leads, and campaigns again. What its function said of it is in the log.
func TestDisconnectedLeaderStepsDownBeforeAnotherLeads(t *testing.T) {
	harness.SkipIfShort(t)
	log := new(harness.LogBuffer)
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithLogger(log.Logger())}}, func(t *testing.T, b *harness.Bubble) {
		terms, result := harness.Lead(ctx, b.Manager, 30*time.Second)
		first := <-terms
		other := b.Another(t)
		others, otherResult := harness.Lead(ctx, other.Manager, 30*time.Second)
		synctest.Wait()
		b.Frozen.Store(true)
		<-first.Ctx.Done()
		require.ErrorIs(t, context.Cause(first.Ctx), redislock.ErrLost)
		require.Empty(t, others, "another leads already")
		second := <-others
		require.Greater(t, second.Token(), first.Token())
		time.Sleep(time.Minute + time.Second)
		require.NotZero(t, strings.Count(log.String(), "another may lead beside it"))
		b.Frozen.Store(false)
		first.Result <- errors.New("interrupted")
		for range 60 {
			time.Sleep(time.Second)
			leader, err := other.Manager.Leader(ctx, "key")
			require.NoError(t, err)
			require.Equal(t, second.Token(), leader.Token, "the record is the new leader's")
		}
		require.Equal(t, 1, strings.Count(log.String(), "interrupted"))
		require.Empty(t, result)
		second.Result <- nil
		require.NoError(t, <-otherResult)
		third := <-terms
		require.Greater(t, third.Token(), second.Token())
		third.Result <- nil
		require.NoError(t, <-result)
	})
}

// A manager that is closed or shut down has its leader resign first. Shutdown waits for the
// function, and the lock is free then.
func TestClosedManagerResignsLeadership(t *testing.T) {
	harness.SkipIfShort(t)
	for name, end := range map[string]func(m *redislock.LockManager) error{
		"close":    (*redislock.LockManager).Close,
		"shutdown": func(m *redislock.LockManager) error { return m.Shutdown(ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				terms, result := harness.Lead(ctx, b.Manager, time.Minute)
				first := <-terms
				waiting, waited := harness.Lead(ctx, b.Manager, time.Minute)
				others, otherResult := harness.Lead(ctx, b.Another(t).Manager, time.Minute)
				time.Sleep(time.Duration(harness.Rounds(20)) * time.Minute)
				ended := make(chan error, 1)
				go func() { ended <- end(b.Manager) }()
				<-first.Ctx.Done()
				require.ErrorIs(t, context.Cause(first.Ctx), redislock.ErrClosed)
				require.ErrorIs(t, <-waited, redislock.ErrClosed)
				require.Empty(t, waiting)
				time.Sleep(10 * time.Second)
				require.Empty(t, others)
				require.Equal(t, name == "close", len(ended) == 1)
				start := time.Now()
				first.Result <- nil
				require.NoError(t, <-result)
				(<-others).Result <- nil
				require.NoError(t, <-otherResult)
				require.Equal(t, start, time.Now())
				require.NoError(t, <-ended)
			})
		})
	}
}

// A function that does not return, but ends, gives up the lead as well.
func TestPanickingLeaderIsReplaced(t *testing.T) {
	for name, end := range map[string]func(){"panic": func() { panic("on purpose") }, "goexit": runtime.Goexit} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				var wg sync.WaitGroup
				wg.Go(func() {
					defer func() { _ = recover() }()
					_ = b.Manager.Lead(ctx, "key", time.Hour, func(context.Context) error {
						end()
						return nil
					})
				})
				wg.Wait()
				require.False(t, b.Server.Exists("key"))
			})
		})
	}
}

// Redis is not there, or refuses. The campaign goes on, ever more slowly, until ctx ends,
// and the log says why.
func TestCampaignSurvivesFailures(t *testing.T) {
	harness.SkipIfShort(t)
	for name, fail := range map[string]func(b *harness.Bubble, yes bool){
		"refused": func(b *harness.Bubble, yes bool) { b.Refused.Store(yes) },
		"frozen":  func(b *harness.Bubble, yes bool) { b.Frozen.Store(yes) },
		"denied": func(b *harness.Bubble, yes bool) {
			b.Server.SetError(map[bool]string{true: "NOPERM this user has no permissions to run the 'set' command"}[yes])
		},
	} {
		t.Run(name, func(t *testing.T) {
			log := new(harness.LogBuffer)
			timeout := func(o *redis.Options) { o.ReadTimeout = 5 * time.Second } // the default differs between versions
			harness.InBubbleOf(t, &harness.Bubble{Options: timeout, Own: []redislock.Option{redislock.WithLogger(log.Logger())}}, func(t *testing.T, b *harness.Bubble) {
				fail(b, true)
				short, cancel := context.WithTimeout(ctx, 10*time.Minute)
				defer cancel()
				_, impatient := harness.Lead(short, b.Manager, 30*time.Second)
				terms, result := harness.Lead(ctx, b.Manager, 30*time.Second)
				start := time.Now()
				require.ErrorIs(t, <-impatient, context.DeadlineExceeded)
				require.Equal(t, 10*time.Minute, time.Since(start))
				tries := strings.Count(log.String(), "cannot campaign")
				require.Equal(t, name == "frozen", tries == 0, "the first wait goes on for as long as it takes")
				require.Less(t, tries, 2*(10*60/5+20), "at intervals of 5 to 10 s in the end")
				require.Empty(t, result)
				fail(b, false)
				start = time.Now()
				first := <-terms
				require.Less(t, time.Since(start), 30*time.Second)
				first.Result <- nil
				require.NoError(t, <-result)
			})
		})
	}
}

// What would fail again and again ends Lead.
func TestCampaignEndsOnPermanentErrors(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, fn := b.Manager, func(context.Context) error { panic("it does not lead") }
		var none context.Context
		ended, cancel := context.WithCancel(ctx)
		cancel()
		err := m.Lead(ended, "key", time.Minute, fn)
		require.ErrorIs(t, err, context.Canceled)
		require.EqualError(t, err, `redislock: lead "key": context canceled`)
		for _, opt := range []redislock.LockOption{
			redislock.WithValue("a"), redislock.WithWaitTimeout(time.Second), redislock.WithProclaim(""),
			redislock.WithProclaim(string(make([]byte, 513))), redislock.WithAutoRenew(time.Second), nil,
		} {
			require.ErrorIs(t, m.Lead(ctx, "key", time.Minute, fn, opt), redislock.ErrInvalidArgument)
		}
		require.ErrorIs(t, m.Lead(ctx, "key", time.Minute, nil), redislock.ErrInvalidArgument)
		require.ErrorIs(t, m.Lead(none, "key", time.Minute, fn), redislock.ErrInvalidArgument)
		require.ErrorIs(t, m.Lead(ctx, "", time.Minute, fn), redislock.ErrInvalidArgument)
		_, err = m.TryLock(ctx, "key", time.Minute, redislock.WithProclaim("a"))
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		require.ErrorContains(t, err, "WithProclaim")
		_, err = m.Leader(none, "key")
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)

		require.NoError(t, m.Do(ctx, "key", time.Minute, func(ctx context.Context) error {
			require.ErrorIs(t, m.Lead(ctx, "key", time.Minute, fn), redislock.ErrReentrant)
			return nil
		}))

		other := b.Another(t)
		client := redis.NewClient(other.Client.Options())
		closed, err := redislock.NewLockManager(client)
		require.NoError(t, err)
		require.NoError(t, client.Close())
		require.ErrorIs(t, closed.Lead(ctx, "key", time.Minute, fn), redis.ErrClosed)
		require.NoError(t, closed.Close())
		require.ErrorIs(t, closed.Lead(ctx, "key", time.Minute, fn), redislock.ErrClosed)
	})
}

// WithAutoRenew bounds a term: one that is stuck leads no longer than that.
func TestTermIsBounded(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		terms, result := harness.Lead(ctx, b.Manager, 10*time.Second, redislock.WithAutoRenew(time.Minute))
		first := <-terms
		start := time.Now()
		others, otherResult := harness.Lead(ctx, b.Another(t).Manager, 10*time.Second)
		second := <-others
		require.Error(t, first.Ctx.Err())
		require.InDelta(t, time.Minute, time.Since(start), float64(time.Second))
		first.Result <- nil // of no account, as it came too late
		synctest.Wait()
		require.Empty(t, result)
		second.Result <- nil
		require.NoError(t, <-otherResult)
		(<-terms).Result <- nil
		require.NoError(t, <-result)
	})
}

// A leader that was stopped beyond its lease knows as soon as it wakes, and campaigns again.
func TestPausedLeaderDetectsTheLossOnResume(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	server := redistest.Start(t)
	c := harness.NewChild(t, server)
	c.Tell("lead a key 2s")
	first := c.Hear("leads a ")
	c.Stop()
	m := harness.NewManager(t, server.Client(nil))
	terms, result := harness.Lead(ctx, m, time.Minute)
	second := harness.Receive(t, terms)
	c.Signal(syscall.SIGCONT)
	require.Contains(t, c.Hear("resigns a "), redislock.ErrLost.Error())
	require.NoError(t, second.Ctx.Err())
	second.Result <- nil
	require.NoError(t, harness.Receive(t, result))
	require.Greater(t, c.Hear("leads a "), first) // as many digits
}

// The backoff is for campaigns and terms that fail by themselves. Here it would leave the key without a leader.
func TestLeaderThatIsBrokenRepeatedlyReturnsPromptly(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		leading, stop := context.WithCancel(ctx)
		terms, result := make(chan string), make(chan error)
		go func() {
			result <- b.Manager.Lead(leading, "key", time.Minute, func(term context.Context) error {
				terms <- harness.ManagerID(redislock.FromContext(term))
				<-term.Done()
				return nil
			})
		}()
		id, began := <-terms, time.Now()
		for range 10 {
			require.NoError(t, b.Manager.Break(ctx, "key", id))
			id = <-terms
		}
		took := time.Since(began)
		stop()
		<-result
		require.Less(t, took, 5*time.Second)
	})
}
