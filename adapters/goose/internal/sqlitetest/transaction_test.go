package sqlitetest

import (
	"context"
	"database/sql"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	gooselock "github.com/redislock/redislock/adapters/goose"
	"github.com/redislock/redislock/redislocktest"
)

// A watchedStore calls read after each read within a transaction.
type watchedStore struct {
	database.Store
	read func()
}

func (s watchedStore) ListMigrations(ctx context.Context, db database.DBTxConn) ([]*database.ListMigrationsResult, error) {
	if _, inTx := db.(*sql.Tx); inTx {
		defer s.read()
	}
	return s.Store.ListMigrations(ctx, db)
}

// SQLite refuses a transaction's first write, whatever the busy timeout, if another has written since it read.
func TestMigrationThatWritesNothingSucceedsBesideAWriter(t *testing.T) {
	db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "db")+"?_pragma=journal_mode(wal)")
	require.NoError(t, err)
	defer db.Close()
	store, err := database.NewStore(goose.DialectSQLite3, goose.DefaultTablename)
	require.NoError(t, err)
	var writer error
	store = watchedStore{store, func() { _, writer = db.Exec("CREATE TABLE orders (n)") }}
	provider, err := gooselock.New(redislocktest.New(t).LockManager, key).NewProviderWithStore(goose.DialectSQLite3, store, db,
		fstest.MapFS{"1_empty.sql": {Data: []byte("-- +goose Up\n")}})
	require.NoError(t, err)
	require.NoError(t, <-up(t.Context(), provider))
	require.ErrorContains(t, writer, "SQLITE_BUSY", "it is the writer that must wait")
}

func TestFailedCommitIsRolledBack(t *testing.T) {
	db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "db")+"?_pragma=foreign_keys(on)&_txlock=immediate")
	require.NoError(t, err)
	defer db.Close()
	provider, err := gooselock.New(redislocktest.New(t).LockManager, key).NewProvider(goose.DialectSQLite3, db, fstest.MapFS{
		"1_orphan.sql": {Data: []byte("-- +goose Up\nCREATE TABLE t (id PRIMARY KEY, parent REFERENCES t DEFERRABLE INITIALLY DEFERRED);\n" +
			"INSERT INTO t VALUES (1, 2);\n")},
	})
	require.NoError(t, err)
	for range 2 {
		require.ErrorContains(t, <-up(t.Context(), provider), "FOREIGN KEY")
	}
}

// database/sql closes the rows before it commits, so goose alone applies such a migration.
func TestMigrationMayLeaveItsRowsOpen(t *testing.T) {
	for name, want := range map[string]error{"held": nil, "lost": redislock.ErrLost} {
		t.Run(name, func(t *testing.T) {
			db, locks := open(t), redislocktest.New(t)
			seed := goose.NewGoMigration(1, &goose.GoFunc{RunTx: func(_ context.Context, tx *sql.Tx) error {
				if want != nil {
					locks.Lose(key)
				}
				rows, err := tx.Query("INSERT INTO shops VALUES (1) RETURNING id")
				if err == nil {
					rows.Next()
				}
				return err
			}}, nil)
			_, err := db.Exec("CREATE TABLE shops (id)")
			require.NoError(t, err)
			provider, err := gooselock.New(locks.LockManager, key).NewProvider(goose.DialectSQLite3, db, nil, goose.WithGoMigrations(seed))
			require.NoError(t, err)
			require.ErrorIs(t, <-up(t.Context(), provider), want)
			require.NoError(t, db.QueryRow("SELECT 1 FROM shops, goose_db_version WHERE version_id = 1").Scan(new(int)))
		})
	}
}
