package fiberlock_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/gofiber/fiber/v3/middleware/idempotency"
	"github.com/gofiber/fiber/v3/middleware/recover"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	fiberlock "github.com/redislock/redislock/adapters/fiber"
	"github.com/redislock/redislock/redislocktest"
)

// What fiber starts for the whole process with its first answer must not belong to one test.
func TestMain(m *testing.M) {
	if _, err := fiber.New().Test(httptest.NewRequest(http.MethodGet, "/", nil)); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

const key = "f1d5a3c8-3c8e-4b8e-9d3f-0a1b2c3d4e5f"

// A memory is the storage that all instances share.
type memory struct{ values sync.Map }

func (m *memory) GetWithContext(_ context.Context, key string) ([]byte, error) { return m.Get(key) }
func (m *memory) Get(key string) ([]byte, error) {
	if value, found := m.values.Load(key); found {
		return value.([]byte), nil
	}
	return nil, nil
}
func (m *memory) SetWithContext(_ context.Context, key string, value []byte, ttl time.Duration) error {
	return m.Set(key, value, ttl)
}
func (m *memory) Set(key string, value []byte, _ time.Duration) error {
	m.values.Store(key, value)
	return nil
}
func (m *memory) DeleteWithContext(_ context.Context, key string) error { return m.Delete(key) }
func (m *memory) Delete(key string) error                               { m.values.Delete(key); return nil }
func (m *memory) ResetWithContext(context.Context) error                { return m.Reset() }
func (m *memory) Reset() error                                          { m.values.Clear(); return nil }
func (m *memory) Close() error                                          { return nil }

// A shop gives each order a number.
type shop struct {
	orders  atomic.Int32
	answers memory
	work    func()
}

// start returns an instance of the shop.
func (s *shop) start(locks *redislock.LockManager) *fiber.App {
	app := fiber.New()
	app.Use(recover.New())
	app.Use(idempotency.New(idempotency.Config{Lock: fiberlock.New(locks, time.Minute), Storage: &s.answers}))
	app.Post("/orders", func(c fiber.Ctx) error {
		order := s.orders.Add(1)
		s.work()
		return c.SendString(strconv.Itoa(int(order)))
	})
	return app
}

func send(t *testing.T, app *fiber.App) (status int, body string) {
	request := httptest.NewRequest(http.MethodPost, "/orders", nil)
	request.Header.Set("X-Idempotency-Key", key)
	response, err := app.Test(request, fiber.TestConfig{Timeout: 0})
	if err != nil {
		t.Error(err)
		return 0, ""
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if err != nil {
		t.Error(err)
	}
	return response.StatusCode, string(content)
}

func TestOnlyOneOfManyDuplicateRequestsExecutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := &shop{work: func() { time.Sleep(50 * time.Second) }} // more than a lease
		var done sync.WaitGroup
		for range 3 {
			app := s.start(locks.Another())
			for range 3 {
				done.Go(func() {
					if status, body := send(t, app); status != http.StatusOK || body != "1" {
						t.Errorf("%d %s", status, body)
					}
				})
			}
		}
		done.Wait()
		require.EqualValues(t, 1, s.orders.Load())
	})
}

func TestRequestThatWaitsTooLongIsAConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := &shop{work: func() { time.Sleep(time.Hour) }}
		first, second := s.start(locks.LockManager), s.start(locks.Another())
		go send(t, first)
		time.Sleep(time.Second)
		for _, app := range []*fiber.App{first, second} {
			start := time.Now()
			status, body := send(t, app)
			require.Equal(t, http.StatusConflict, status)
			require.NotContains(t, body, "redislock")
			require.Equal(t, time.Minute, time.Since(start))
		}
		time.Sleep(time.Hour)
	})
}

func TestPanicReleasesTheKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := &shop{work: func() { panic("no tea") }}
		app := s.start(locks.LockManager)
		status, _ := send(t, app)
		require.Equal(t, http.StatusInternalServerError, status)
		s.work = func() {}
		start := time.Now()
		_, body := send(t, app)
		require.Equal(t, "2", body)
		require.Zero(t, time.Since(start))
	})
}

func TestHandlerDoesNotRunWithoutRedisOrAfterClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := &shop{work: func() {}}
		app := s.start(locks.LockManager)
		locks.Down()
		status, _ := send(t, app)
		require.Equal(t, http.StatusServiceUnavailable, status)
		locks.Up()
		require.NoError(t, locks.Shutdown(t.Context()))
		status, _ = send(t, app)
		require.Equal(t, http.StatusServiceUnavailable, status)
		require.Zero(t, s.orders.Load())
	})
}

func TestShutdownWaitsForRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := &shop{work: func() { time.Sleep(time.Minute) }}
		app := s.start(locks.LockManager)
		var done sync.WaitGroup
		done.Go(func() {
			if status, body := send(t, app); status != http.StatusOK || body != "1" {
				t.Errorf("%d %s", status, body)
			}
		})
		time.Sleep(time.Second)
		start := time.Now()
		require.NoError(t, locks.Shutdown(t.Context()))
		require.Equal(t, 59*time.Second, time.Since(start))
		done.Wait()
	})
}

// Unlock names no handle: what it is to release must be clear.
func TestUnlockOfALostLockDoesNotReleaseTheNextRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locker, other := fiberlock.New(locks.LockManager, time.Minute), fiberlock.New(locks.Another(), time.Second)
		require.NoError(t, locker.Lock("key"))
		names, err := locks.Client().Keys(t.Context(), "idempotency:lock:*").Result()
		require.NoError(t, err)
		require.Len(t, names, 1)
		locks.Lose(names[0])
		time.Sleep(20 * time.Second)

		second := make(chan error, 1)
		go func() { second <- locker.Lock("key") }()
		synctest.Wait()
		require.Empty(t, second, "the first is not done yet")
		require.ErrorIs(t, locker.Unlock("key"), redislock.ErrLost)
		require.NoError(t, <-second)
		require.ErrorIs(t, other.Lock("key"), fiber.ErrConflict)
		require.NoError(t, locker.Unlock("key"))
		require.ErrorIs(t, locker.Unlock("key"), redislock.ErrNotHeld)
		require.NoError(t, other.Lock("key"))
		require.NoError(t, other.Unlock("key"))
	})
}
