package fiberlock_test

import (
	"context"
	stdlog "log"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/gofiber/fiber/v3/log"
	"github.com/gofiber/fiber/v3/middleware/idempotency"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	fiberlock "github.com/redislock/redislock/adapters/fiber"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

func requireOrder(t *testing.T, app *fiber.App, want string) {
	t.Helper()
	status, body := send(t, app)
	if status != http.StatusOK || body != want {
		t.Errorf("%d %s: want order %s", status, body, want)
	}
}

func transcript(t *testing.T) *adaptertest.Transcript {
	transcript := new(adaptertest.Transcript)
	log.SetOutput(transcript)
	t.Cleanup(func() { log.SetOutput(os.Stderr) })
	return transcript
}

// So it is too for a request behind another of its process.
func TestUnresponsiveRedisIsNotReportedAsAConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, app := redislocktest.New(t), fiber.New()
		app.Use(idempotency.New(idempotency.Config{Lock: fiberlock.New(locks.LockManager, time.Second), Storage: new(memory)}))
		app.Post("/orders", func(fiber.Ctx) error { t.Error("it is carried out"); return nil })
		locks.Slow(time.Hour)
		var done sync.WaitGroup
		for range 3 {
			done.Go(func() {
				if status, _ := send(t, app); status != http.StatusServiceUnavailable {
					t.Errorf("status %d", status)
				}
			})
		}
		done.Wait()
	})
}

func TestZeroWaitReturnsAConflictImmediately(t *testing.T) {
	locker := fiberlock.New(redislocktest.New(t).LockManager, 0)
	require.NoError(t, locker.Lock("key"))
	require.ErrorIs(t, locker.Lock("key"), fiber.ErrConflict)
	require.NoError(t, locker.Unlock("key"))
}

func TestRequestBehindOneThatLostItsLockIsAConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locker := fiberlock.New(locks.LockManager, time.Second)
		require.NoError(t, locker.Lock("key"))
		name := locks.Client().Keys(t.Context(), "idempotency:lock:*").Val()[0]
		locks.Lose(name)
		time.Sleep(time.Minute)
		err := locker.Lock("key")
		require.ErrorIs(t, err, fiber.ErrConflict)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Zero(t, locks.Client().Exists(t.Context(), name).Val())
		require.ErrorIs(t, locker.Unlock("key"), redislock.ErrLost)
	})
}

func TestShutdownRejectsWaitingRequestsImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		app := (&shop{work: func() { time.Sleep(50 * time.Second) }}).start(locks.LockManager)
		var done sync.WaitGroup
		done.Go(func() { requireOrder(t, app, "1") })
		time.Sleep(time.Second)
		begin := time.Now()
		time.AfterFunc(time.Second, func() { _ = locks.Shutdown(t.Context()) })
		status, _ := send(t, app)
		require.Equal(t, http.StatusServiceUnavailable, status)
		require.Equal(t, time.Second, time.Since(begin))
		done.Wait()
	})
}

func TestLongOutageStillSendsTheResponseAndLogsTheLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, log := redislocktest.New(t), transcript(t)
		s := &shop{work: func() { locks.Down(); time.Sleep(time.Minute) }}
		app := s.start(locks.LockManager)
		requireOrder(t, app, "1")
		require.Contains(t, log.String(), redislock.ErrLost.Error())
		requireOrder(t, app, "1")
	})
}

func TestWrongPasswordIsLoggedAndNotShown(t *testing.T) {
	log := transcript(t)
	client, accept := adaptertest.WrongPassword(t)
	app := (&shop{work: func() {}}).start(adaptertest.Manager(t, client))
	status, body := send(t, app)
	require.Equal(t, http.StatusServiceUnavailable, status)
	require.NotContains(t, body, "WRONGPASS")
	log.Await(t, "WRONGPASS")
	accept()
	requireOrder(t, app, "1")
}

func TestRequestExecutesOnceOnEachTopology(t *testing.T) {
	adaptertest.OnEachTopology(t, func(t *testing.T, another adaptertest.Instances) {
		s := &shop{work: func() { time.Sleep(100 * time.Millisecond) }}
		var done sync.WaitGroup
		for range 3 {
			app := s.start(another())
			done.Go(func() { requireOrder(t, app, "1") })
		}
		done.Wait()

		require.NoError(t, fiberlock.New(another(), time.Minute).Lock("other"))
		require.ErrorIs(t, fiberlock.New(another(), 0).Lock("other"), fiber.ErrConflict)
	})
}

func TestSilentRedisDoesNotHoldBackAFinishedResponse(t *testing.T) {
	transcript(t)
	synctest.Test(t, func(t *testing.T) {
		locks, begin := redislocktest.New(t), time.Now()
		s := &shop{work: func() { locks.Slow(time.Hour) }}
		requireOrder(t, s.start(locks.LockManager), "1")
		require.LessOrEqual(t, time.Since(begin), time.Second)
	})
}

// A slowLogger takes a while for each error.
type slowLogger struct {
	log.AllLogger[*stdlog.Logger]
	takes time.Duration
	calls atomic.Int32
}

func (l *slowLogger) Errorf(string, ...any) { l.calls.Add(1); time.Sleep(l.takes) }

func TestBurstOfRefusalsIsLoggedWithinBounds(t *testing.T) {
	for name, c := range map[string]struct {
		takes            time.Duration
		refusals, logged int
	}{
		"a healthy log": {time.Millisecond, 500, 500},
		"a stalled log": {time.Minute, 1100, 1000},
	} {
		t.Run(name, func(t *testing.T) {
			slow := &slowLogger{AllLogger: log.DefaultLogger[*stdlog.Logger](), takes: c.takes}
			log.SetLogger[*stdlog.Logger](slow)
			defer log.SetLogger(slow.AllLogger)
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				locker := fiberlock.New(locks.LockManager, time.Second)
				require.NoError(t, locks.Close())
				for round := 1; round <= 2; round++ {
					began, refusals := time.Now(), make(chan error, c.refusals)
					for range c.refusals {
						go func() { refusals <- locker.Lock("key") }()
					}
					for range c.refusals {
						require.ErrorIs(t, <-refusals, fiber.ErrServiceUnavailable)
					}
					require.Equal(t, min(c.takes, 50*time.Millisecond), time.Since(began))
					time.Sleep(time.Minute)
					require.EqualValues(t, c.logged*round, slow.calls.Load())
				}
			})
		})
	}
}
