package main

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"modernc.org/sqlite"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/redislocktest"
)

// The steps of a checkout, in their order. A commit is a step that has begun, and cannot be called back.
const (
	arrival = iota
	checking
	checkCommit
	payment
	booking
	bookingCommit
)

// A store is the world of the shops: their Redis, their database, and the payment provider.
type store struct {
	t     *testing.T
	locks *redislocktest.Manager
	path  string
	db    *sql.DB

	mu      sync.Mutex
	charged []string
}

func newStore(t *testing.T) *store {
	s := &store{t: t, locks: redislocktest.New(t), path: filepath.Join(t.TempDir(), "db") + "?_pragma=synchronous(off)"}
	s.db = s.open(func() error { return nil })
	for _, table := range []string{fence.Schema(fence.SQLite), "CREATE TABLE sales (item TEXT, order_id TEXT, PRIMARY KEY (item, order_id))"} {
		_, err := s.db.Exec(table)
		require.NoError(t, err)
	}
	return s
}

func (s *store) open(step func() error) *sql.DB {
	db := sql.OpenDB(stepper{path: s.path, step: step})
	db.SetMaxOpenConns(1) // SQLite would wait for another connection in real time
	s.t.Cleanup(func() { _ = db.Close() })
	return db
}

// shop returns an instance that calls step at each step after the arrival. If step fails, so does the step.
func (s *store) shop(locks *redislock.LockManager, db *sql.DB, step func() error) shop {
	return shop{locks, db, fence.SQLite, func(ctx context.Context, order string) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		s.mu.Lock()
		if !slices.Contains(s.charged, order) {
			s.charged = append(s.charged, order)
		}
		s.mu.Unlock()
		return step()
	}}
}

func (s *store) healthyShop() shop {
	return s.shop(s.locks.Another(), s.db, func() error { return nil })
}

func (s *store) sales() (sales string) {
	err := s.db.QueryRow("SELECT coalesce(group_concat(item || ':' || order_id, ' ' ORDER BY item), '') FROM sales").Scan(&sales)
	require.NoError(s.t, err)
	return sales
}

// breakKey breaks the lock on a key, if it has one.
func (s *store) breakKey(key string) {
	operator := s.locks.Another()
	info, err := operator.Inspect(s.t.Context(), key)
	require.NoError(s.t, err)
	for _, holder := range info.Holders {
		require.NoError(s.t, operator.Break(s.t.Context(), key, holder.ID))
	}
}

func order(ctx context.Context, s shop, target string) int {
	mux := http.NewServeMux()
	mux.Handle("POST /orders/{order}", s)
	answer := httptest.NewRecorder()
	mux.ServeHTTP(answer, httptest.NewRequestWithContext(ctx, "POST", "/orders/"+target, nil))
	return answer.Code
}

// An outcome is what a customer is told, and what has happened.
type outcome struct {
	status          int
	charged, booked bool
}

func TestCheckoutUnderAFaultAtEachStep(t *testing.T) {
	var (
		sold     = outcome{http.StatusNoContent, true, true}
		notBegun = outcome{http.StatusServiceUnavailable, false, false}
		failed   = outcome{http.StatusInternalServerError, false, false}
		unbooked = outcome{http.StatusInternalServerError, true, false}
	)
	type process struct {
		*store
		hangUp func()
		dead   atomic.Bool
	}
	for name, c := range map[string]struct {
		fault func(p *process)
		want  [bookingCommit + 1]outcome // by step
	}{
		"Redis stalls": {
			func(p *process) { p.locks.Slow(time.Hour) },
			[...]outcome{notBegun, failed, failed, sold, sold, sold},
		},
		"Redis is down": {
			func(p *process) { p.locks.Down() },
			[...]outcome{notBegun, failed, failed, sold, sold, sold},
		},
		"the permit is broken": {
			func(p *process) { p.breakKey("payments") },
			[...]outcome{sold, sold, sold, sold, sold, sold},
		},
		"an item's lock is broken": {
			func(p *process) { p.breakKey("item:b") },
			[...]outcome{sold, failed, failed, unbooked, unbooked, sold},
		},
		"the customer hangs up": {
			func(p *process) { p.hangUp() },
			[...]outcome{sold, sold, sold, sold, sold, sold},
		},
		"the process shuts down": {
			func(p *process) {
				go func() {
					ctx, cancel := context.WithTimeout(p.t.Context(), 20*time.Second)
					defer cancel()
					require.NoError(p.t, p.locks.Shutdown(ctx))
				}()
			},
			[...]outcome{failed, sold, sold, sold, sold, sold},
		},
		"the process dies": { // which is imitated: it reaches nobody any more
			func(p *process) { p.dead.Store(true); p.locks.Down() },
			[...]outcome{notBegun, failed, failed, unbooked, unbooked, unbooked},
		},
	} {
		for at, want := range c.want {
			t.Run(fmt.Sprint(name, "/step ", at), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					ctx, hangUp := context.WithCancel(t.Context())
					defer hangUp()
					p, steps := &process{store: newStore(t), hangUp: hangUp}, 0
					step := func() error {
						if steps++; steps == at+1 {
							c.fault(p)
						}
						time.Sleep(300 * time.Millisecond) // in which the process learns of the fault
						if p.dead.Load() {
							return errors.New("the process is dead")
						}
						return nil
					}
					_ = step()
					status := order(ctx, p.shop(p.locks.LockManager, p.open(step), step), "7?item=a&item=b")
					require.Greater(t, steps, at, "the fault has not struck")
					require.Equal(t, want, outcome{status, len(p.charged) > 0, p.sales() != ""})

					// The same order again completes whatever was left.
					p.locks.Slow(0)
					p.locks.Up()
					time.Sleep(20 * time.Second)
					require.Equal(t, http.StatusNoContent, order(t.Context(), p.healthyShop(), "7?item=a&item=b"))
					require.Equal(t, []string{"7"}, p.charged)
					require.Equal(t, "a:7 b:7", p.sales())
				})
			})
		}
	}
}

func TestCheckoutSellsAnItemOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore(t)
		slow := s.shop(s.locks.LockManager, s.db, func() error { time.Sleep(1500 * time.Millisecond); return nil })
		var wg sync.WaitGroup
		wg.Go(func() { require.Equal(t, http.StatusNoContent, order(t.Context(), slow, "1?item=a&item=b")) })
		time.Sleep(100 * time.Millisecond)

		info, err := s.locks.Inspect(t.Context(), "item:b")
		require.NoError(t, err)
		require.Equal(t, "1", info.Holders[0].Note["order"])
		require.Equal(t, http.StatusConflict, order(t.Context(), s.healthyShop(), "2?item=c&item=b"))
		require.Equal(t, http.StatusGone, order(t.Context(), s.healthyShop(), "2?item=c&item=b"), "it has waited for the first")
		require.Equal(t, http.StatusBadRequest, order(t.Context(), s.healthyShop(), "3"))
		wg.Wait()
		require.Equal(t, []string{"1"}, s.charged)
		require.Equal(t, "a:1 b:1", s.sales())
	})
}

// A stepper connects to SQLite, and calls step before each begin and each commit.
type stepper struct {
	path string
	step func() error
}

func (s stepper) Driver() driver.Driver { return new(sqlite.Driver) }

func (s stepper) Connect(context.Context) (driver.Conn, error) {
	conn, err := s.Driver().Open(s.path)
	return steppingConn{conn, s.step}, err
}

type steppingConn struct {
	driver.Conn
	step func() error
}

func (s steppingConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	if err := s.step(); err != nil {
		return nil, err
	}
	tx, err := s.Conn.(driver.ConnBeginTx).BeginTx(ctx, opts)
	return steppingTx{tx, s.step}, err
}

type steppingTx struct {
	driver.Tx
	step func() error
}

func (tx steppingTx) Commit() error {
	if err := tx.step(); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Tx.Commit()
}
