package sqlitetest

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"
	"github.com/stretchr/testify/require"

	gooselock "github.com/redislock/redislock/adapters/goose"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
)

// The piece is a call of Up with two migrations, each of which leaves a row. Up is called again after an error.

func TestContract(t *testing.T) { requireContract(t, true) }

func TestContractWithoutTransactions(t *testing.T) {
	requireContract(t, false, adaptertest.Exception{
		Rule:   adaptertest.RuleB,
		When:   func(c adaptertest.Cell) bool { return c.Rival && c.LosesLock() },
		Reason: "goose records a migration only at its end, so a new holder begins it too, and without a transaction neither run can be undone",
	})
}

func requireContract(t *testing.T, inTx bool, exceptions ...adaptertest.Exception) {
	adaptertest.RequireContract(t, adaptertest.Adapter{
		Lease:    30 * time.Second,
		Key:      key,
		TwoSteps: true,
		Retried:  true,
		Start: func(t *testing.T, _ adaptertest.Cell) adaptertest.Service {
			db := open(t)
			_, err := db.Exec("CREATE TABLE effects (version)")
			require.NoError(t, err)
			return adaptertest.Service{
				Instance: func(in adaptertest.Instance) func() bool {
					provider, err := gooselock.New(in.Locks, key).NewProvider(goose.DialectSQLite3, db, nil,
						goose.WithGoMigrations(leavingARow(1, inTx, in.Work), leavingARow(2, inTx, in.Next)))
					require.NoError(t, err)
					return func() bool { return <-up(t.Context(), provider) == nil }
				},
				Lasted: func(step int) (n int) {
					require.NoError(t, db.QueryRow("SELECT count(*) FROM effects WHERE version = ?", step+1).Scan(&n))
					return n
				},
			}
		},
		Exceptions: append(exceptions, adaptertest.NoContext("goose gives a migration the context of Up, which a locker cannot end, so the running one finishes")),
	})
}

func leavingARow(version int64, inTx bool, step func(context.Context) error) *goose.Migration {
	run := func(ctx context.Context, db database.DBTxConn) error {
		stepErr := step(ctx)
		_, err := db.ExecContext(ctx, "INSERT INTO effects VALUES (?)", version)
		return errors.Join(stepErr, err)
	}
	if inTx {
		return goose.NewGoMigration(version, &goose.GoFunc{RunTx: func(ctx context.Context, tx *sql.Tx) error { return run(ctx, tx) }}, nil)
	}
	return goose.NewGoMigration(version, &goose.GoFunc{RunDB: func(ctx context.Context, db *sql.DB) error { return run(ctx, db) }}, nil)
}
