//go:build unix

package postgrestest

import (
	"database/sql"
	"fmt"
	"testing"
	"testing/fstest"
	"time"

	"github.com/golang-migrate/migrate/v4/database"
	_ "github.com/golang-migrate/migrate/v4/database/pgx" // for the README's program
	"github.com/stretchr/testify/require"

	migratelock "github.com/redislock/redislock/adapters/migrate"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
)

// openSessions leaves a PgBouncer with n connections to the server.
func (s *service) openSessions(pooled string, n int) {
	s.t.Helper()
	db, err := sql.Open("postgres", pooled)
	require.NoError(s.t, err)
	defer db.Close()
	for range n {
		tx, err := db.Begin()
		require.NoError(s.t, err)
		defer tx.Rollback()
	}
}

func (s *service) requireClean(want int) {
	s.t.Helper()
	var version int
	var dirty bool
	require.NoError(s.t, s.db.QueryRow("SELECT version, dirty FROM schema_migrations").Scan(&version, &dirty))
	require.Equal(s.t, want, version)
	require.False(s.t, dirty)
}

// The advisory lock is taken in one session of the server, and the unlock reaches another.
func TestMigrationsFinishAlthoughPgBouncerStrandsTheLock(t *testing.T) {
	s := newService(t, concurrently)
	require.NoError(t, s.gate.Rollback())
	for version := 3; version <= 10; version++ {
		s.migrations[fmt.Sprint(version, "_table.up.sql")] = &fstest.MapFile{Data: fmt.Appendf(nil, "CREATE TABLE t%d ()", version)}
	}
	pooled := adaptertest.PgBouncer(t, s.url) + "&binary_parameters=yes"
	db, err := database.Open(pooled) // while there is only one session
	require.NoError(t, err)
	s.openSessions(pooled, 7)

	ended := start(func() error { return s.up(migratelock.Wrap(db, s.locks.LockManager, key, patience)) })
	s.await(func() bool { return len(ended) > 0 })
	require.NoError(t, <-ended)
	s.requireClean(10)
	var stranded int
	require.NoError(t, s.db.QueryRow("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'").Scan(&stranded))
	require.Equal(t, 1, stranded)
}

func TestCloseDoesNotWaitForALockThatNeverComes(t *testing.T) {
	s := newService(t, concurrently)
	stuck, err := database.Open(s.url)
	require.NoError(t, err)
	defer stuck.Close()
	db, err := database.Open(s.url)
	require.NoError(t, err)
	require.NoError(t, stuck.Lock())

	wrapped := migratelock.Wrap(db, s.locks.LockManager, key, time.Hour)
	locked := start(wrapped.Lock)
	s.await(func() bool { return s.waiting() == 1 })
	closed := start(wrapped.Close)
	s.await(func() bool { return len(closed) > 0 })
	require.NoError(t, <-closed)
	require.ErrorIs(t, <-locked, database.ErrLocked)
}
