package sqlitetest

import (
	"errors"
	"io"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/golang-migrate/migrate/v4"
	"github.com/golang-migrate/migrate/v4/database"
	"github.com/golang-migrate/migrate/v4/database/sqlite"
	"github.com/golang-migrate/migrate/v4/source/iofs"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	migratelock "github.com/redislock/redislock/adapters/migrate"
	"github.com/redislock/redislock/redislocktest"
)

const key = "migrations"

// A service has two migrations. Before each it does what the test wants.
type service struct {
	path       string // of its database
	migrations fstest.MapFS
	before     func()
	runs       atomic.Int32
}

func newService(t *testing.T, before func()) *service {
	return serviceAt(filepath.Join(t.TempDir(), "db"), before)
}

func serviceAt(path string, before func()) *service {
	return &service{path: path, before: before, migrations: fstest.MapFS{
		"1_orders.up.sql": {Data: []byte("CREATE TABLE orders (id INTEGER PRIMARY KEY)")},
		"2_items.up.sql":  {Data: []byte("CREATE TABLE items (id INTEGER PRIMARY KEY)")},
	}}
}

func (s *service) open() (database.Driver, error) {
	return (&sqlite.Sqlite{}).Open("sqlite://" + s.path + "?_pragma=busy_timeout(60000)&_pragma=synchronous(off)")
}

// An observed driver tells the service of each migration.
type observed struct {
	database.Driver
	service *service
}

func (o observed) Run(migration io.Reader) error {
	o.service.runs.Add(1)
	o.service.before()
	return o.Driver.Run(migration)
}

// start returns an instance of the service.
func (s *service) start(t *testing.T, locks *redislock.LockManager) *migrate.Migrate {
	t.Helper()
	m, err := s.migrate(locks)
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = m.Close() })
	return m
}

func (s *service) migrate(locks *redislock.LockManager) (*migrate.Migrate, error) {
	source, err := iofs.New(s.migrations, ".")
	if err != nil {
		return nil, err
	}
	db, err := s.open()
	if err != nil {
		return nil, err
	}
	return migrate.NewWithInstance("iofs", source, "sqlite", migratelock.Wrap(observed{db, s}, locks, key, migrate.DefaultLockTimeout))
}

func TestMigrationsRunOnceWhenFiveInstancesStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := newService(t, func() { time.Sleep(5 * time.Second) })
		outcomes := make(chan error)
		for range 5 {
			m := s.start(t, locks.Another())
			go func() { outcomes <- m.Up() }()
		}
		var migrated int
		for range 5 {
			if err := <-outcomes; !errors.Is(err, migrate.ErrNoChange) {
				require.NoError(t, err)
				migrated++
			}
		}
		require.Equal(t, 1, migrated)
		require.EqualValues(t, 2, s.runs.Load())
		require.Zero(t, locks.Client().Exists(t.Context(), key).Val(), "the lock is released")
	})
}

// Migrate itself would get the lock after it has given up, and keep it for ever.
func TestInstanceThatWaitedTooLongCanTryAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := newService(t, func() { time.Sleep(time.Hour) }) // many leases
		first, second := s.start(t, locks.LockManager), s.start(t, locks.Another())
		done := make(chan error, 1)
		go func() { done <- first.Up() }()
		time.Sleep(time.Minute)
		start := time.Now()
		require.ErrorIs(t, second.Up(), database.ErrLocked)
		require.Less(t, time.Since(start), migrate.DefaultLockTimeout)
		require.NoError(t, <-done)
		require.ErrorIs(t, second.Up(), migrate.ErrNoChange)
		require.ErrorIs(t, first.Up(), migrate.ErrNoChange)
	})
}

func TestShutdownWaitsForMigrations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := newService(t, func() { time.Sleep(10 * time.Minute) })
		m := s.start(t, locks.LockManager)
		ended := make(chan error, 1)
		time.AfterFunc(time.Minute, func() { ended <- locks.Shutdown(t.Context()) })
		require.NoError(t, m.Up())
		require.NoError(t, <-ended)
		require.ErrorIs(t, m.Up(), redislock.ErrClosed)
	})
}

// Migrate runs migrations in the caller's goroutine, and does not unlock when one panics. The
// process ends then, or its migrator is closed.
func TestClosingReleasesTheLockAfterAPanic(t *testing.T) {
	locks := redislocktest.New(t)
	s := newService(t, func() { panic("no table") })
	m := s.start(t, locks.LockManager)
	require.Panics(t, func() { _ = m.Up() })
	_, err := m.Close()
	require.NoError(t, err)
	require.Zero(t, locks.Client().Exists(t.Context(), key).Val())
}

func TestArgumentsAreChecked(t *testing.T) {
	locks := redislocktest.New(t)
	err := migratelock.Wrap(nil, locks.LockManager, key, 0).Lock()
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	require.True(t, strings.Contains(err.Error(), "0s"), err)
	require.ErrorIs(t, migratelock.Wrap(nil, locks.LockManager, key, 0).Unlock(), database.ErrNotLocked)
}
