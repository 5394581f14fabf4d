//go:build unix

package mysqltest

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	_ "github.com/go-sql-driver/mysql"
	"github.com/pressly/goose/v3"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	gooselock "github.com/redislock/redislock/adapters/goose"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

const key = "migrations"

// The first instance reads, which fixes its snapshot, and loses its lock. A rival then runs the same migration.
func TestMigrationThatReadsFirstCommitsOnceAfterALoss(t *testing.T) {
	db, err := sql.Open("mysql", adaptertest.MariaDB(t))
	require.NoError(t, err)
	defer db.Close()
	_, err = db.Exec("CREATE TABLE credits (n int)")
	require.NoError(t, err)

	locks := redislocktest.New(t)
	var meanwhile func()
	step := &goose.GoFunc{RunTx: func(_ context.Context, tx *sql.Tx) error {
		readErr := tx.QueryRow("SELECT count(*) FROM credits").Scan(new(int))
		if once := meanwhile; once != nil {
			meanwhile = nil
			once()
		}
		_, err := tx.Exec("INSERT INTO credits VALUES (1)")
		return errors.Join(readErr, err)
	}}
	instance := func() *goose.Provider {
		provider, err := gooselock.New(locks.Another(), key).NewProvider(goose.DialectMySQL, db, nil, goose.WithGoMigrations(goose.NewGoMigration(1, step, step)))
		require.NoError(t, err)
		return provider
	}
	for i, up := range []bool{true, false} {
		meanwhile = func() {
			locks.Lose(key)
			require.NoError(t, migrate(t.Context(), instance(), up))
		}
		require.ErrorIs(t, migrate(t.Context(), instance(), up), redislock.ErrLost)
		var credits int
		require.NoError(t, db.QueryRow("SELECT count(*) FROM credits").Scan(&credits))
		require.Equal(t, i+1, credits, "up: %v", up)
	}
}

func migrate(ctx context.Context, provider *goose.Provider, up bool) (err error) {
	if up {
		_, err = provider.Up(ctx)
	} else {
		_, err = provider.DownTo(ctx, 0)
	}
	return err
}
