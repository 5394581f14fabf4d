package sqlitetest

import (
	"context"
	"database/sql"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	gooselock "github.com/redislock/redislock/adapters/goose"
	"github.com/redislock/redislock/redislocktest"
)

func open(t *testing.T) *sql.DB {
	t.Helper()
	db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "db")+"?_pragma=synchronous(off)")
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// A series is a provider whose migrations each leave a row, in both directions.
type series struct {
	*goose.Provider
	db    *sql.DB
	begun int
	once  func() // runs within the next migration
}

func newSeries(t *testing.T, locks *redislock.LockManager, n int64, inTx bool) *series {
	t.Helper()
	return newSeriesAs(t, goose.DialectSQLite3, locks, n, inTx)
}

func newSeriesAs(t *testing.T, dialect goose.Dialect, locks *redislock.LockManager, n int64, inTx bool, opts ...goose.ProviderOption) *series {
	t.Helper()
	s := &series{db: open(t)}
	_, err := s.db.Exec("CREATE TABLE effects (n)")
	require.NoError(t, err)
	run := func(exec func(string, ...any) (sql.Result, error)) error {
		s.begun++
		if once := s.once; once != nil {
			s.once = nil
			once()
		}
		_, err := exec("INSERT INTO effects VALUES (1)")
		return err
	}
	step := &goose.GoFunc{RunDB: func(_ context.Context, db *sql.DB) error { return run(db.Exec) }}
	if inTx {
		step = &goose.GoFunc{RunTx: func(_ context.Context, tx *sql.Tx) error { return run(tx.Exec) }}
	}
	var migrations []*goose.Migration
	for i := range n {
		migrations = append(migrations, goose.NewGoMigration(i+1, step, step))
	}
	store, err := database.NewStore(goose.DialectSQLite3, goose.DefaultTablename)
	require.NoError(t, err)
	s.Provider, err = gooselock.New(locks, key).NewProviderWithStore(dialect, store, s.db, nil, append(opts, goose.WithGoMigrations(migrations...))...)
	require.NoError(t, err)
	return s
}

func (s *series) effects(t *testing.T) (n int) {
	t.Helper()
	require.NoError(t, s.db.QueryRow("SELECT count(*) FROM effects").Scan(&n))
	return n
}

// The first of two migrations loses the lock, too shortly before its end for a renewal to notice.
func TestLossEndsTheMigrations(t *testing.T) {
	for name, c := range map[string]struct {
		inTx, down bool
		delay      time.Duration
		custom     bool
	}{
		"down":                      {inTx: true, down: true},
		"down without transactions": {down: true},
		"with a custom dialect":     {inTx: true, custom: true},
		"on a slow Redis":           {inTx: true, delay: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				dialect := goose.DialectSQLite3
				if c.custom {
					dialect = goose.DialectCustom
				}
				s := newSeriesAs(t, dialect, locks.LockManager, 2, c.inTx)
				migrate, before := s.Up, 0
				if c.down {
					require.NoError(t, <-up(t.Context(), s.Provider))
					migrate, before = func(ctx context.Context) ([]*goose.MigrationResult, error) { return s.DownTo(ctx, 0) }, 2
				}
				s.once = func() {
					locks.Client().Del(t.Context(), key)
					locks.Slow(c.delay)
				}
				_, err := migrate(t.Context())
				require.ErrorIs(t, err, redislock.ErrLost)
				require.ErrorContains(t, err, "done and recorded")
				require.Equal(t, before+1, s.begun)
				require.Equal(t, before+1, s.effects(t))

				locks.Slow(0)
				_, err = migrate(t.Context())
				require.NoError(t, err)
				require.Equal(t, before+2, s.begun)
				require.Equal(t, before+2, s.effects(t))
			})
		})
	}
}

func TestLossIsReportedAtTheEndWithoutVersioning(t *testing.T) {
	locks := redislocktest.New(t)
	s := newSeriesAs(t, goose.DialectSQLite3, locks.LockManager, 2, true, goose.WithDisableVersioning(true))
	s.once = func() { locks.Lose(key) }
	require.ErrorIs(t, <-up(t.Context(), s.Provider), redislock.ErrLost)
	require.Equal(t, 2, s.effects(t))
}

func TestManyMigrationsFinishWithinTheLeaseWhileRedisIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := newSeries(t, locks.LockManager, 300, true)
		s.once = func() { locks.Slow(time.Hour) }
		require.NoError(t, <-up(t.Context(), s.Provider))
		require.Equal(t, 300, s.effects(t))
	})
}

func TestMigrationThatHasRunTwiceIsReportedByTheLaterInstance(t *testing.T) {
	for name, loserTakes := range map[string]time.Duration{"the holder": time.Minute, "the loser": time.Hour} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, s := redislocktest.New(t), newService(t, nil)
				s.migrate = func(ctx context.Context) error {
					if s.runs.Load() == 1 {
						return takes(loserTakes)(ctx)
					}
					return takes(time.Minute)(ctx)
				}
				loser := up(t.Context(), s.start(t, locks.LockManager))
				time.Sleep(time.Second)
				locks.Lose(key)
				later := <-up(t.Context(), s.start(t, locks.Another()))
				if name == "the loser" {
					require.NoError(t, later)
					later = <-loser
				} else {
					require.ErrorIs(t, <-loser, redislock.ErrLost)
				}
				require.ErrorContains(t, later, "migration 1 has run twice")
				require.NotErrorIs(t, later, redislock.ErrLost)
			})
		})
	}
}

func TestMigrationThatAnotherInstanceHasUndoneIsRolledBack(t *testing.T) {
	s := newSeries(t, redislocktest.New(t).LockManager, 1, true)
	require.NoError(t, <-up(t.Context(), s.Provider))
	s.once = func() { _, _ = s.db.Exec("DELETE FROM goose_db_version WHERE version_id = 1") }
	_, err := s.Down(t.Context())
	require.ErrorIs(t, err, redislock.ErrLost)
	require.Equal(t, 1, s.effects(t))
}

func TestRepeatedRowsAreNotTakenForAnotherInstance(t *testing.T) {
	s := newSeries(t, redislocktest.New(t).LockManager, 2, true)
	require.NoError(t, <-up(t.Context(), s.Provider))
	_, err := s.db.Exec("INSERT INTO goose_db_version (version_id, is_applied) VALUES (1, true), (2, true)")
	require.NoError(t, err)
	_, err = s.DownTo(t.Context(), 0)
	require.NoError(t, err)
}
