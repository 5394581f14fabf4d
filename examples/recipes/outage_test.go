package main

import (
	"context"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/redislocktest"
)

// inEachOutage runs test in a bubble, with a function that takes Redis down, and with one that makes it hang.
func inEachOutage(t *testing.T, test func(t *testing.T, locks *redislocktest.Manager, fail func())) {
	for name, fail := range map[string]func(*redislocktest.Manager){
		"down":   (*redislocktest.Manager).Down,
		"silent": func(locks *redislocktest.Manager) { locks.Slow(time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				test(t, locks, func() { fail(locks) })
			})
		})
	}
}

func TestOutageIsNotReportedAsABusyTenant(t *testing.T) {
	inEachOutage(t, func(t *testing.T, locks *redislocktest.Manager, fail func()) {
		// With a pool for pipelines, a handshake that times out there is tried again in the main pool.
		o := locks.Client().Options()
		client := redis.NewClient(&redis.Options{
			Addr: o.Addr, Dialer: o.Dialer, PoolSize: o.PoolSize, MaintNotificationsConfig: o.MaintNotificationsConfig,
			ReadTimeout: 3 * time.Second, PipelinePoolSize: -1,
		})
		defer client.Close()
		impatient, err := newLocks(client)
		require.NoError(t, err)
		defer impatient.Close()
		fail()
		began := time.Now()
		require.Equal(t, http.StatusServiceUnavailable, post(t.Context(), impatient, "a", nil))
		require.LessOrEqual(t, time.Since(began), 4*time.Second)

		began = time.Now()
		require.Equal(t, http.StatusServiceUnavailable, post(t.Context(), locks, "a", nil))
		require.LessOrEqual(t, time.Since(began), 5*time.Second, "with a default client, the bound of a first attempt applies")
	})
}

// A 503 would tell the client that the job has not begun.
func TestOutageInAJobsOwnCallIsAFailedJob(t *testing.T) {
	inEachOutage(t, func(t *testing.T, locks *redislocktest.Manager, fail func()) {
		require.Equal(t, http.StatusInternalServerError, post(t.Context(), locks, "a", func(ctx context.Context, _ string) error {
			fail()
			return orders{locks}.Ship(ctx, "42")
		}))
	})
}

// The manager has seen the tenant's key taken before Redis fails.
func TestOutageAfterABusyTenantIsAnOutage(t *testing.T) {
	inEachOutage(t, func(t *testing.T, locks *redislocktest.Manager, fail func()) {
		locks.Hold("tenant:a", time.Minute)
		require.Equal(t, http.StatusConflict, post(t.Context(), locks, "a", nil))
		fail()
		time.Sleep(2 * time.Second)
		require.Equal(t, http.StatusServiceUnavailable, post(t.Context(), locks, "a", nil))
	})
}

func TestCacheReportsAnOutage(t *testing.T) {
	inEachOutage(t, func(t *testing.T, locks *redislocktest.Manager, fail func()) {
		cache := locks.Client()
		fail()
		began := time.Now()
		_, err := prices(t.Context(), locks.LockManager, cache, nil)
		require.ErrorIs(t, err, redislock.ErrUnavailable)
		require.LessOrEqual(t, time.Since(began), loadTime)
		time.Sleep(time.Minute) // for the client's dials
	})
}

func TestOutageDuringALoadServesItsCallerAndTellsTheWaiters(t *testing.T) {
	inEachOutage(t, func(t *testing.T, locks *redislocktest.Manager, fail func()) {
		log, cache, waiter := adaptertest.DefaultTranscript(t), locks.Client(), make(chan error, 1)
		value, err := prices(t.Context(), locks.LockManager, cache, func(context.Context) (string, error) {
			go func() { _, err := prices(t.Context(), locks.LockManager, cache, nil); waiter <- err }()
			time.Sleep(time.Second)
			fail()
			return "1, 2, 3", nil
		})
		require.NoError(t, err)
		require.Equal(t, "1, 2, 3", value)
		require.ErrorIs(t, <-waiter, redislock.ErrUnavailable)
		require.Contains(t, log.String(), "not cached")
		time.Sleep(time.Minute) // for the client's dials
	})
}

// afterMove is a bank that calls a function when it has moved money.
type afterMove struct {
	ledger
	then func()
}

func (b afterMove) Move(ctx context.Context, from, to string, cents int) error {
	defer b.then()
	return b.ledger.Move(ctx, from, to, cents)
}

// afterWork is a Doer that calls a function between the work and the release.
type afterWork struct {
	redislock.Doer
	then func()
}

func (d afterWork) Do(ctx context.Context, key string, ttl time.Duration, fn func(context.Context) error, opts ...redislock.LockOption) error {
	return d.Doer.Do(ctx, key, ttl, func(ctx context.Context) error { defer d.then(); return fn(ctx) }, opts...)
}

func TestFinishedWorkSucceedsIfTheReleaseFails(t *testing.T) {
	for name, recipe := range map[string]func(t *testing.T, locks *redislock.LockManager, fail func()){
		"job": func(t *testing.T, locks *redislock.LockManager, fail func()) {
			require.Equal(t, http.StatusNoContent, post(t.Context(), locks, "a", func(context.Context, string) error { fail(); return nil }))
		},
		"report": func(t *testing.T, locks *redislock.LockManager, fail func()) {
			log := adaptertest.DefaultTranscript(t)
			nightly(t.Context(), locks, func(context.Context) error { time.Sleep(2 * time.Minute); fail(); return nil })
			require.NotContains(t, log.String(), "msg=report")
		},
		"transfer": func(t *testing.T, locks *redislock.LockManager, fail func()) {
			require.NoError(t, transfer(t.Context(), locks, afterMove{ledger{"ann": 10}, fail}, "ann", "bob", 10))
		},
		"document": func(t *testing.T, locks *redislock.LockManager, fail func()) {
			d := document{locks, filepath.Join(t.TempDir(), "document")}
			require.NoError(t, os.WriteFile(d.path, nil, 0o600))
			require.NoError(t, d.Change(t.Context(), func(text []byte) []byte { fail(); return text }))
		},
		"order": func(t *testing.T, locks *redislock.LockManager, fail func()) {
			require.NoError(t, orders{afterWork{locks, fail}}.Pay(t.Context(), "42"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inEachOutage(t, func(t *testing.T, locks *redislocktest.Manager, fail func()) { recipe(t, locks.LockManager, fail) })
		})
	}
}

func TestCompletedTransferSucceedsIfRedisLosesItsLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		accounts := afterMove{ledger{"ann": 10}, func() { locks.Lose("account:ann") }}
		require.NoError(t, transfer(t.Context(), locks.LockManager, accounts, "ann", "bob", 10))
		require.Equal(t, ledger{"ann": 0, "bob": 10}, accounts.ledger)
	})
}

func TestJobSucceedsOnlyIfItsLossIsFoundAfterwards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		require.Equal(t, http.StatusNoContent, post(t.Context(), afterWork{locks, func() { locks.Lose("tenant:a") }}, "a", takes(0)))
		require.Equal(t, http.StatusInternalServerError, post(t.Context(), locks, "b", func(ctx context.Context, _ string) error {
			locks.Lose("tenant:b")
			<-ctx.Done()
			return nil
		}))
	})
}

func TestPollerThatIsCutOffStopsBeforeTheStandbyBegins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		var polls [2]atomic.Int32
		for i, instance := range []*redislock.LockManager{locks.LockManager, locks.Another()} {
			go watch(t.Context(), instance, 10*time.Millisecond, func(context.Context) error {
				if polls[i].Add(1); i == 0 && polls[1].Load() > 0 {
					t.Error("the former leader polls beside its successor")
				}
				return nil
			})
			time.Sleep(time.Second)
		}
		locks.CutOff(locks.LockManager)
		time.Sleep(16 * time.Second)
		locks.Reconnect(locks.LockManager)
		require.NotZero(t, polls[1].Load())
		time.Sleep(16 * time.Second)
	})
}

func TestPollerLogsALossOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		locks := redislocktest.New(t, redislock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		time.AfterFunc(2*time.Second, func() { locks.Lose("poller") })
		err := watch(ctx, locks.LockManager, time.Second, func(context.Context) error { return nil })
		require.ErrorIs(t, err, context.DeadlineExceeded)
		synctest.Wait()
		require.Equal(t, 1, strings.Count(log.String(), "level=WARN"), log.String())
	})
}

// buildProgram compiles the page's first program, on a free port. changes are as for BuildReadme.
func buildProgram(t *testing.T, changes ...string) *redistest.Program {
	t.Parallel()
	changes = append(changes, `net.Listen("tcp", cmp.Or(os.Getenv("ADDR"), "localhost:8080"))`, "net.Listener(listener()), error(nil)")
	return redistest.BuildReadme(t, "../../docs/recipes.md", changes...)
}

// postJob asks a running service for a job of tenant 7, and returns the status: 0 if there is no response.
func postJob(url string) int {
	response, err := http.Post(url+"/tenants/7/jobs", "", nil)
	if err != nil {
		return 0
	}
	response.Body.Close()
	return response.StatusCode
}

func TestProgramFinishesItsJobWhenItIsStopped(t *testing.T) {
	changes := []string{
		"500 * time.Millisecond", "time.Minute", // the machine may be busy
		`"log"`, `"log"; _ "expvar"`,
		"err := job(ctx, tenant)", `log.Print("begun"); err := job(ctx, tenant)`,
	}
	program := buildProgram(t, changes...)
	server := redistest.Start(t)
	require.NoError(t, server.Client(nil).Set(t.Context(), "tenant:7", "the service's own data", 0).Err())
	service := program.Start(server.Addr, "", "REDIS_ADDR=")
	url, statuses := service.URL(), make(chan int, 1)
	debug, err := http.Get(url + "/debug/vars")
	require.NoError(t, err)
	debug.Body.Close()
	require.Equal(t, http.StatusNotFound, debug.StatusCode)
	go func() { statuses <- postJob(url) }()
	redistest.Await("begun", 1, service)
	service.Signal(syscall.SIGTERM)
	require.Equal(t, http.StatusNoContent, <-statuses)
	require.NoError(t, service.Wait())
	require.Zero(t, server.Client(nil).Exists(t.Context(), "shop:prod:locks:tenant:7").Val())
}

func TestProgramStopsWhileRedisIsFrozen(t *testing.T) {
	program := buildProgram(t)
	server := redistest.Start(t)
	service := program.Start(server.Addr, "", "REDIS_ADDR=")
	url := service.URL()
	require.NotZero(t, postJob(url)) // which leaves an open connection
	server.Freeze()
	require.NotZero(t, postJob(url)) // which leaves requests without a reply

	service.Signal(syscall.SIGTERM)
	ended := make(chan error, 1)
	go func() { ended <- service.Wait() }()
	select {
	case err := <-ended:
		if err != nil {
			require.ErrorContains(t, err, "exit status 1", "it may only report that Redis does not answer")
		}
	case <-time.After(time.Minute):
		t.Fatalf("the program does not stop:\n%s", redistest.Output(service))
	}
}
