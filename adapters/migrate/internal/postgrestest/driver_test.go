//go:build unix

package postgrestest

import (
	"context"
	"database/sql"
	"testing"
	"testing/fstest"
	"time"

	"github.com/golang-migrate/migrate/v4"
	"github.com/golang-migrate/migrate/v4/database"
	_ "github.com/golang-migrate/migrate/v4/database/postgres"
	"github.com/golang-migrate/migrate/v4/source/iofs"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	migratelock "github.com/redislock/redislock/adapters/migrate"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

const (
	key      = "migrations"
	patience = time.Minute
)

// A service has a database, and migrations of which the first lasts until the test opens the gate.
type service struct {
	t          *testing.T
	url        string
	db         *sql.DB
	gate       *sql.Tx
	locks      *redislocktest.Manager
	migrations fstest.MapFS
}

func newService(t *testing.T, second string) *service {
	t.Parallel()
	s := &service{t: t, url: adaptertest.Postgres(t), locks: redislocktest.New(t), migrations: fstest.MapFS{
		"1_orders.up.sql": {Data: []byte("CREATE TABLE orders (customer int); SELECT pg_advisory_xact_lock(1)")},
		"2_index.up.sql":  {Data: []byte(second)},
	}}
	var err error
	s.db, err = sql.Open("postgres", s.url)
	require.NoError(t, err)
	t.Cleanup(func() { s.db.Close() })
	s.gate, err = s.db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	_, err = s.gate.Exec("SELECT pg_advisory_xact_lock(1)")
	require.NoError(t, err)
	return s
}

func (s *service) up(db database.Driver) error {
	source, err := iofs.New(s.migrations, ".")
	if err != nil {
		return err
	}
	m, err := migrate.NewWithInstance("iofs", source, "postgres", db)
	if err != nil {
		return err
	}
	defer m.Close()
	m.LockTimeout = patience
	return m.Up()
}

func (s *service) outsider() error {
	db, err := database.Open(s.url)
	if err != nil {
		return err
	}
	return s.up(db)
}

func (s *service) opensFirst(locks *redislock.LockManager) error {
	db, err := database.Open(s.url)
	if err != nil {
		return err
	}
	return s.up(migratelock.Wrap(db, locks, key, patience))
}

func (s *service) opensUnderTheLock(locks *redislock.LockManager) error {
	var db database.Driver
	err := locks.Do(context.Background(), key, patience, func(context.Context) (err error) {
		db, err = database.Open(s.url)
		return err
	})
	if err != nil {
		return err
	}
	return s.up(migratelock.Wrap(db, locks, key, patience))
}

func start(program func() error) <-chan error {
	ended := make(chan error, 1)
	go func() { ended <- program() }()
	return ended
}

// waiting returns how many sessions wait for an advisory lock: the gate, or that of golang-migrate.
func (s *service) waiting() (n int) {
	if err := s.db.QueryRow("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted").Scan(&n); err != nil {
		s.t.Error(err)
	}
	return n
}

func (s *service) await(event func() bool) {
	s.t.Helper()
	require.Eventually(s.t, event, patience, 10*time.Millisecond)
}

func (s *service) requireMigrated() {
	s.t.Helper()
	require.ErrorIs(s.t, s.outsider(), migrate.ErrNoChange)
	require.Zero(s.t, s.locks.Client().Exists(s.t.Context(), key).Val())
}

func TestIndexIsBuiltConcurrentlyWhileOthersOpenTheDatabase(t *testing.T) {
	for name, program := range map[string]func(*service, *redislock.LockManager) error{
		"opens first":          (*service).opensFirst,
		"opens under the lock": (*service).opensUnderTheLock,
	} {
		t.Run(name, func(t *testing.T) {
			s := newService(t, "CREATE INDEX CONCURRENTLY by_customer ON orders (customer)")
			first := start(func() error { return program(s, s.locks.LockManager) })
			s.await(func() bool { return s.waiting() == 1 })

			later := s.locks.Another()
			second, outsider := start(func() error { return program(s, later) }), start(s.outsider)
			s.await(func() bool { return later.Stats().Queued > 0 && len(outsider) > 0 })
			require.Equal(t, migrate.ErrDirty{Version: 1}, <-outsider)

			require.NoError(t, s.gate.Rollback())
			require.NoError(t, <-first)
			require.ErrorIs(t, <-second, migrate.ErrNoChange)
			s.requireMigrated()
		})
	}
}

func TestOutsiderThatIsMigratingIsAwaited(t *testing.T) {
	s := newService(t, "CREATE INDEX by_customer ON orders (customer)")
	db, err := database.Open(s.url)
	require.NoError(t, err)
	outsider := start(s.outsider)
	s.await(func() bool { return s.waiting() == 1 })
	instance := start(func() error { return s.up(migratelock.Wrap(db, s.locks.LockManager, key, patience)) })
	s.await(func() bool { return s.waiting() == 2 })

	require.NoError(t, s.gate.Rollback())
	require.NoError(t, <-outsider)
	require.ErrorIs(t, <-instance, migrate.ErrNoChange)
	s.requireMigrated()
}

func TestFailedMigrationLeavesBothLocksFree(t *testing.T) {
	s := newService(t, "CREATE INDEX by_customer ON nothing (customer)")
	require.NoError(t, s.gate.Rollback())
	err := s.opensFirst(s.locks.LockManager)
	require.ErrorContains(t, err, `"nothing" does not exist`)
	require.NotErrorIs(t, err, database.ErrNotLocked)
	require.Equal(t, migrate.ErrDirty{Version: 2}, s.opensFirst(s.locks.Another()))
}
