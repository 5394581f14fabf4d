package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

// The page has each recipe as it stands and is tested here, and no other.
func TestDocsShowTheTestedCode(t *testing.T) {
	page, err := os.ReadFile("../../docs/recipes.md")
	require.NoError(t, err)
	var shown []string
	for _, block := range regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		shown = append(shown, block[1])
	}
	files, err := filepath.Glob("*.go")
	require.NoError(t, err)
	var tested []string
	for _, file := range files {
		if !strings.HasSuffix(file, "_test.go") {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			tested = append(tested, string(text))
		}
	}
	require.ElementsMatch(t, tested, shown)
}

// post asks one instance of the service for a job of a tenant.
func post(ctx context.Context, locks redislock.Doer, tenant string, job func(context.Context, string) error) int {
	mux := http.NewServeMux()
	mux.Handle("POST /tenants/{tenant}/jobs", runJobs(locks, job))
	answer := httptest.NewRecorder()
	mux.ServeHTTP(answer, httptest.NewRequestWithContext(ctx, "POST", "/tenants/"+tenant+"/jobs", nil))
	return answer.Code
}

// takes returns a job that needs the time d, and ends with its context.
func takes(d time.Duration) func(context.Context, string) error {
	return func(ctx context.Context, _ string) error {
		select {
		case <-time.After(d):
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func TestOneJobOfATenantAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		other := locks.Another()
		var wg sync.WaitGroup
		wg.Go(func() { require.Equal(t, http.StatusNoContent, post(t.Context(), locks, "a", takes(time.Minute))) })
		synctest.Wait()
		time.Sleep(time.Second)
		require.Equal(t, http.StatusConflict, post(t.Context(), other, "a", takes(0)))
		require.Equal(t, http.StatusNoContent, post(t.Context(), other, "b", takes(0)))
		wg.Wait()

		wg.Go(func() {
			require.Equal(t, http.StatusNoContent, post(t.Context(), locks, "a", takes(1400*time.Millisecond)))
		})
		time.Sleep(time.Second)
		require.Equal(t, http.StatusNoContent, post(t.Context(), other, "a", takes(0)), "within the limit on the wait")
		wg.Wait()

		time.AfterFunc(time.Minute, func() { locks.Lose("tenant:a") })
		require.Equal(t, http.StatusInternalServerError, post(t.Context(), locks, "a", takes(2*time.Minute)), "lost")
		require.Equal(t, http.StatusInternalServerError, post(t.Context(), locks, "a", takes(time.Hour)), "longer than 5 minutes")
	})
}

// The jobs of two tenants each lock the other tenant too.
func TestShortWaitHidesNoDeadlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := redislocktest.New(t)
		var holding, requests sync.WaitGroup
		holding.Add(2)
		nested := make(chan error, 2)
		for tenant, other := range map[string]string{"a": "b", "b": "a"} {
			locks, err := newLocks(server.Client())
			require.NoError(t, err)
			defer locks.Close()
			requests.Go(func() {
				post(t.Context(), locks, tenant, func(ctx context.Context, _ string) error {
					holding.Done()
					holding.Wait()
					err := locks.Do(ctx, "tenant:"+other, time.Minute, func(context.Context) error { return nil }, redislock.WithWaitTimeout(lockWait))
					nested <- err
					return err
				})
			})
		}
		requests.Wait()
		require.ErrorIs(t, <-nested, redislock.ErrDeadlock)
		require.NoError(t, <-nested)
	})
}

// Clients use 80 % of a tenant's time. Each hangs up after 2 s, and makes up to four attempts.
func TestServiceRecoversFromOneSlowJob(t *testing.T) {
	for _, work := range []time.Duration{200 * time.Millisecond, time.Second} {
		synctest.Test(t, func(t *testing.T) {
			locks := redislocktest.New(t)
			instances := []redislock.Doer{locks, locks.Another()}
			attempt := func(instance redislock.Doer) bool {
				request, hangUp := context.WithCancel(t.Context())
				defer time.AfterFunc(2*time.Second, hangUp).Stop()
				return post(request, instance, "a", takes(work)) == http.StatusNoContent
			}
			var clients sync.WaitGroup
			clients.Go(func() { post(t.Context(), locks, "a", takes(8*time.Second)) })
			var unserved atomic.Int32
			for i, began := 0, time.Now(); time.Since(began) < 40*time.Second; i++ {
				time.Sleep(work * 5 / 4)
				afterRecovery := time.Since(began) > 20*time.Second
				clients.Go(func() {
					for range 4 {
						if attempt(instances[i%2]) {
							return
						}
						time.Sleep(70 * time.Millisecond)
					}
					if afterRecovery {
						unserved.Add(1)
					}
				})
			}
			clients.Wait()
			require.Zero(t, unserved.Load(), "with jobs of %v", work)
		})
	}
}

func TestOneInstanceSendsTheReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		instances := []*redislock.LockManager{locks.LockManager, locks.Another(), locks.Another()}
		sent := 0
		for range 2 {
			for _, instance := range instances { // one after the other, as their clocks differ
				nightly(t.Context(), instance, func(context.Context) error { sent++; return nil })
				time.Sleep(time.Second)
			}
			time.Sleep(24 * time.Hour)
		}
		require.Equal(t, 2, sent)
	})
}

func TestOneInstancePolls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		var polls [2]atomic.Int32
		var wg sync.WaitGroup
		first, resign := context.WithCancel(t.Context())
		second, end := context.WithCancel(t.Context())
		run := func(ctx context.Context, instance *redislock.LockManager, count *atomic.Int32) {
			err := watch(ctx, instance, time.Second, func(context.Context) error { count.Add(1); return errors.New("is logged") })
			require.ErrorIs(t, err, context.Canceled)
		}
		wg.Go(func() { run(first, locks.LockManager, &polls[0]) })
		time.Sleep(time.Second / 2)
		wg.Go(func() { run(second, locks.Another(), &polls[1]) })
		time.Sleep(time.Minute)
		require.Equal(t, int32(61), polls[0].Load())
		require.Zero(t, polls[1].Load())
		resign()
		time.Sleep(time.Minute + time.Second/2)
		end()
		wg.Wait()
		require.Equal(t, int32(61), polls[0].Load())
		require.Equal(t, int32(61), polls[1].Load())
	})
}

func TestNewLeaderPollsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var polls atomic.Int32
		startPoller(t.Context(), redislocktest.New(t).LockManager, func(context.Context) error { polls.Add(1); return nil })
		time.Sleep(time.Second)
		require.Equal(t, int32(1), polls.Load())
	})
}

func TestPollerThatCannotLeadSaysWhy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := adaptertest.DefaultTranscript(t)
		client := redislocktest.New(t).Client()
		locks, err := redislock.NewLockManager(client)
		require.NoError(t, err)
		defer locks.Close()
		require.NoError(t, client.Close())
		startPoller(t.Context(), locks, nil)
		time.Sleep(time.Second)
		require.Regexp(t, "can no longer lead.*client is closed", log.String())
	})
}

func TestPollersThatAreStoppedLogNoError(t *testing.T) {
	for _, byShutdown := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			log := adaptertest.DefaultTranscript(t)
			locks := redislocktest.New(t)
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			for range 2 { // a leader and a standby
				startPoller(ctx, locks.LockManager, func(context.Context) error { return nil })
			}
			time.Sleep(time.Second)
			if byShutdown {
				require.NoError(t, locks.Shutdown(t.Context()))
			} else {
				stop()
			}
			time.Sleep(time.Second)
			require.NotContains(t, log.String(), "can no longer lead")
		})
	}
}

// The storage has seen a token of another master, which is ahead of the leader's. The leader's lock is intact.
func TestPollerWithAStaleTokenGetsANewOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		var storage fence.Guard
		var refused, written atomic.Int32
		ctx, stop := context.WithTimeout(t.Context(), 30*time.Second)
		defer stop()
		otherMaster := time.Now().Add(2500 * time.Millisecond).UnixMicro()
		require.NoError(t, storage.Do(ctx, "poller", otherMaster, func() error { return nil }))
		err := watch(ctx, locks.LockManager, time.Second, func(term context.Context) error {
			err := storage.Do(term, "poller", fence.LockOf(term).Token(), func() error { written.Add(1); return nil })
			if errors.Is(err, fence.ErrStale) {
				refused.Add(1)
			}
			return err
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, int32(3), refused.Load(), "one attempt a second, until the tokens have caught up")
		require.NotZero(t, written.Load())
	})
}

func TestRefusedPollersPollNoMoreOftenThanUsual(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		adaptertest.DefaultTranscript(t)
		locks := redislocktest.New(t)
		var polls atomic.Int32
		for range 3 {
			startPoller(t.Context(), locks.Another(), func(context.Context) error { polls.Add(1); return fence.ErrStale })
		}
		time.Sleep(150 * time.Second)
		require.Equal(t, int32(3), polls.Load())
	})
}

func TestPollerWhoseTokenBecomesStaleMissesNoPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tokens := make(chan int64, 10)
		startPoller(t.Context(), redislocktest.New(t).LockManager, func(term context.Context) error {
			if tokens <- fence.LockOf(term).Token(); len(tokens) == 2 {
				return fence.ErrStale
			}
			return nil
		})
		time.Sleep(62 * time.Second)
		require.Len(t, tokens, 3)
		first, _, third := <-tokens, <-tokens, <-tokens
		require.Greater(t, third, first)
	})
}

func TestStalledLogKeepsNoPollerFromResigning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blocked := adaptertest.StallDefaultLog(t, "resign")
		locks := redislocktest.New(t)
		startPoller(t.Context(), locks.LockManager, func(context.Context) error { return fence.ErrStale })
		time.Sleep(62 * time.Second)
		require.Equal(t, int32(1), blocked.Load())
		require.Zero(t, locks.Stats().Held)
	})
}

// ledger is a bank that takes a while to answer.
type ledger map[string]int

func (l ledger) Balance(_ context.Context, account string) (int, error) {
	cents := l[account]
	time.Sleep(time.Millisecond)
	return cents, nil
}

func (l ledger) Move(_ context.Context, from, to string, cents int) error {
	l[from] -= cents
	l[to] += cents
	return nil
}

func TestTransfersInBothDirections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		other := locks.Another()
		accounts := ledger{"ann": 100, "bob": 0}
		var paid atomic.Int32
		var wg sync.WaitGroup
		for range 20 {
			wg.Go(func() {
				if err := transfer(t.Context(), locks.LockManager, accounts, "ann", "bob", 10); err == nil {
					paid.Add(10)
				} else {
					require.ErrorIs(t, err, errTooLittle)
				}
			})
			wg.Go(func() {
				if err := transfer(t.Context(), other, accounts, "bob", "ann", 10); err == nil {
					paid.Add(-10)
				} else {
					require.ErrorIs(t, err, errTooLittle)
				}
			})
		}
		wg.Wait()
		require.Equal(t, ledger{"ann": 100 - int(paid.Load()), "bob": int(paid.Load())}, accounts)

		locks.Hold("account:bob", time.Minute)
		require.ErrorIs(t, transfer(t.Context(), other, accounts, "ann", "bob", 10), redislock.ErrNotAcquired)
		free, err := locks.Inspect(t.Context(), "account:ann")
		require.NoError(t, err)
		require.True(t, free.Free)
	})
}

func TestReadersNeverSeeHalfOfAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		path := filepath.Join(t.TempDir(), "document")
		require.NoError(t, os.WriteFile(path, []byte("0"), 0o600))
		here, there := document{locks.LockManager, path}, document{locks.Another(), path}
		var wg sync.WaitGroup
		for range 20 {
			wg.Go(func() {
				require.NoError(t, here.Change(t.Context(), func(text []byte) []byte { return append(text, '0') }))
			})
			wg.Go(func() {
				text, err := there.Read(t.Context())
				require.NoError(t, err)
				require.NotEmpty(t, text)
			})
		}
		wg.Wait()
		text, err := there.Read(t.Context())
		require.NoError(t, err)
		require.Len(t, text, 21)
	})
}

// A crash would tear a file that is written in place. A second link to it shows whether it is.
func TestChangeLeavesTheOldFileWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir := redislocktest.New(t), t.TempDir()
		d, link := document{locks.LockManager, filepath.Join(dir, "document")}, filepath.Join(dir, "link")
		require.NoError(t, os.WriteFile(d.path, []byte("old"), 0o644))
		require.NoError(t, os.Link(d.path, link))
		before, err := os.Stat(d.path)
		require.NoError(t, err)

		require.NoError(t, d.Change(t.Context(), func([]byte) []byte { return []byte("new") }))
		require.ErrorIs(t, d.Change(t.Context(), func([]byte) []byte { time.Sleep(time.Minute); return nil }), redislock.ErrLost)
		for path, want := range map[string]string{link: "old", d.path: "new"} {
			text, err := os.ReadFile(path)
			require.NoError(t, err)
			require.Equal(t, want, string(text))
		}
		after, err := os.Stat(d.path)
		require.NoError(t, err)
		require.Equal(t, before.Mode(), after.Mode())
		files, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Len(t, files, 2, "no draft is left")
	})
}

func TestOrderIsPaidAndShippedUnderOneLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := orders{redislocktest.New(t)}
		require.NoError(t, o.Pay(t.Context(), "42"))
		require.NoError(t, o.Ship(t.Context(), "42"))
		require.ErrorIs(t, o.locks.Do(t.Context(), "order:42", time.Minute, func(ctx context.Context) error {
			return o.Ship(ctx, "42")
		}), redislock.ErrReentrant)
	})
}

func TestJobInTheBackgroundWaitsForItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, ran := redislocktest.New(t), make(chan error, 1)
		require.NoError(t, locks.Do(t.Context(), "order:42", time.Minute, func(ctx context.Context) error {
			(&background{locks: locks.LockManager}).Later(ctx, "42", func(ctx context.Context) error { ran <- ctx.Err(); return nil })
			time.Sleep(20 * time.Second)
			require.Empty(t, ran)
			return nil
		}))
		require.NoError(t, <-ran)
		synctest.Wait()
	})
}

func TestStopFinishesTheJobsInTheBackgroundOrFails(t *testing.T) {
	for count, fits := range map[int32]bool{10: true, 12: true, 30: false} {
		synctest.Test(t, func(t *testing.T) {
			adaptertest.DefaultTranscript(t)
			jobs := &background{locks: redislocktest.New(t).Another()}
			var begun, finished atomic.Int32
			for range count {
				jobs.Later(t.Context(), "42", func(context.Context) error {
					begun.Add(1)
					time.Sleep(900 * time.Millisecond)
					finished.Add(1)
					return nil
				})
			}
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			err := jobs.Shutdown(ctx)
			require.Equal(t, fits, err == nil, err)
			require.Equal(t, fits, finished.Load() == count)
			require.Equal(t, begun.Load(), finished.Load(), "the exit would cut a job off")
			jobs.jobs.Wait()
		})
	}
}

func TestPricesAreLoadedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		other, cache := locks.Another(), locks.Client()
		var loads atomic.Int32
		load := func(context.Context) (string, error) {
			loads.Add(1)
			time.Sleep(3 * time.Second)
			return "1, 2, 3", nil
		}
		var wg sync.WaitGroup
		for range 20 {
			for _, instance := range []*redislock.LockManager{locks.LockManager, other} {
				wg.Go(func() {
					value, err := prices(t.Context(), instance, cache, load)
					require.NoError(t, err)
					require.Equal(t, "1, 2, 3", value)
				})
			}
		}
		wg.Wait()
		require.Equal(t, int32(1), loads.Load())

		time.Sleep(time.Minute)
		broken := errors.New("no prices today")
		_, err := prices(t.Context(), other, cache, func(context.Context) (string, error) { return "", broken })
		require.ErrorIs(t, err, broken)
	})
}

func TestNeighboursCacheTheirOwnPrices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := redislocktest.New(t).Client()
		for _, prefix := range []string{"prod:", "staging:"} {
			locks, err := redislock.NewLockManager(client, redislock.WithPrefix(prefix))
			require.NoError(t, err)
			defer locks.Close()
			got, err := prices(t.Context(), locks, client, func(context.Context) (string, error) { return prefix, nil })
			require.NoError(t, err)
			require.Equal(t, prefix, got)
		}
	})
}

// A request with a deadline of a second comes every 250 ms. A load takes two seconds, and the first may never end.
func TestCacheFillsUnderShortDeadlines(t *testing.T) {
	for stuck, filledBy := range map[int32]time.Duration{0: 2 * time.Second, 1: 7 * time.Second} {
		t.Run(fmt.Sprint("stuck loads: ", stuck), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				client, began := locks.Client(), time.Now()
				var loads atomic.Int32
				load := func(ctx context.Context) (string, error) {
					takes := 2 * time.Second
					if loads.Add(1) <= stuck {
						takes = time.Hour
					}
					select {
					case <-time.After(takes):
						return "1, 2, 3", nil
					case <-ctx.Done():
						return "", ctx.Err()
					}
				}
				var requests sync.WaitGroup
				for range 40 {
					requests.Go(func() {
						request, cancel := context.WithTimeout(t.Context(), time.Second)
						defer cancel()
						came := time.Since(began)
						if _, err := prices(request, locks.LockManager, client, load); err != nil && came >= filledBy {
							t.Errorf("the request that came after %v: %v", came, err)
						}
					})
					time.Sleep(250 * time.Millisecond)
				}
				requests.Wait()
				require.Equal(t, stuck+1, loads.Load())
			})
		})
	}
}

func TestExplainsWhoHoldsAKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t, redislock.WithOwner("billing"))
		explained := func() string {
			text, err := explain(t.Context(), locks.LockManager, "order:42")
			require.NoError(t, err)
			return text
		}
		require.Equal(t, "order:42 is free\n0 wait for it\n", explained())

		lock, err := locks.Another().Acquire(t.Context(), "order:42", time.Minute)
		require.NoError(t, err)
		waiter := locks.Lock(t.Context(), "order:42", time.Minute)
		time.Sleep(time.Second)
		require.Regexp(t, `^order:42 is held by billing, process \d+ on .+, for 59s unless it is renewed\n1 wait for it\n$`, explained())
		require.NoError(t, waiter.Unlock())
		require.NoError(t, lock.Unlock())

		lock, err = locks.Acquire(t.Context(), "order:42", time.Minute, redislock.WithMinHold(30*time.Second))
		require.NoError(t, err)
		require.NoError(t, lock.Unlock())
		require.Regexp(t, `^order:42 is in a minimum hold .*, for up to 3[01][.\d]*s\n0 wait for it\n$`, explained())
		time.Sleep(time.Minute)

		client := locks.Client()
		require.NoError(t, client.Set(t.Context(), "order:42", "somebody", time.Minute).Err())
		require.Contains(t, explained(), "by another program, for 1m0s")
		require.NoError(t, client.Set(t.Context(), "order:42", "somebody", 0).Err())
		require.Contains(t, explained(), "by another program, without an end")
	})
}
