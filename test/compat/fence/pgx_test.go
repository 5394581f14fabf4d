package fence_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	pgxfence "github.com/redislock/redislock/adapters/pgx"
	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// pgxLog is a databaseLog that is written through pgx.
type pgxLog struct {
	*databaseLog
	pool *pgxpool.Pool
}

func newPgxLog(t *testing.T) pgxLog {
	t.Helper()
	db, err := startPostgres()
	require.NoError(t, err)
	d := &database{DB: db, dialect: fence.PostgreSQL}
	d.prepare(t)
	var socket string
	require.NoError(t, db.QueryRow("SHOW unix_socket_directories").Scan(&socket))
	pool, err := pgxpool.New(ctx, "user=postgres host="+socket)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pgxLog{d.log(t, t.Name()), pool}
}

func (l pgxLog) write(token int64) error {
	return pgx.BeginFunc(ctx, l.pool, func(tx pgx.Tx) error {
		if err := pgxfence.Check(ctx, tx, l.name, token); err != nil {
			return err
		}
		var tokens string
		if err := tx.QueryRow(ctx, "SELECT tokens FROM logs WHERE name = $1", l.name).Scan(&tokens); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "UPDATE logs SET tokens = $2 WHERE name = $1", l.name, tokens+" "+strconv.FormatInt(token, 10))
		return err
	})
}

// The modes other than the default are for PgBouncer.
func TestPgxSharesItsRowsWithDatabaseSQL(t *testing.T) {
	log := newPgxLog(t)
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		config := log.pool.Config().ConnConfig
		config.DefaultQueryExecMode = mode
		conn, err := pgx.ConnectConfig(ctx, config)
		require.NoError(t, err)
		defer conn.Close(ctx)
		for _, name := range []string{"é'", "\xff", "\x00"} {
			name = log.name + mode.String() + name
			check := func(token int64) error {
				return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return pgxfence.Check(ctx, tx, name, token) })
			}
			require.NoError(t, check(34), "%q", name)
			require.ErrorIs(t, check(33), fence.ErrStale)
			tx, err := log.Begin()
			require.NoError(t, err)
			require.ErrorIs(t, fence.Check(ctx, tx, fence.PostgreSQL, name, 33), fence.ErrStale)
			require.NoError(t, tx.Rollback())
		}
	}
	require.ErrorIs(t, pgxfence.Check(ctx, nil, "name", 34), redislock.ErrInvalidArgument)
}

func TestPgxReadmeProgramPaysOnce(t *testing.T) {
	const transact = "pgxfence.Transact(ctx, db, pgx.TxOptions{}, pay)"
	const loseAfterCommit = `func(err error) error {
		if info, _ := locks.Inspect(ctx, "wallet:ann"); err == nil { locks.Break(ctx, "wallet:ann", info.Holders[0].ID) }
		return err
	}(` + transact + ")"
	program := redistest.BuildReadme(t, "../../../adapters/pgx/README.md", transact, loseAfterCommit)
	log, server := newPgxLog(t), redistest.Start(t)
	exec := func(statements string) {
		_, err := log.pool.Exec(ctx, statements)
		require.NoError(t, err)
	}
	requireCents := func(want int) {
		var cents int
		require.NoError(t, log.QueryRow("SELECT cents FROM wallets").Scan(&cents))
		require.Equal(t, want, cents)
	}
	exec("CREATE TABLE wallets (id text, cents int); INSERT INTO wallets VALUES ('ann', 100)")
	defer exec("DROP TABLE wallets; DELETE FROM fencing_tokens WHERE resource = 'shop:prod:locks:wallet:ann'")
	database := "DATABASE_URL=" + log.pool.Config().ConnString()

	runs := program.StartFive(server.Addr, "", database)
	succeeded := 0
	for _, r := range runs {
		if r.Wait() == nil {
			succeeded++
		}
	}
	require.Equal(t, 1, succeeded, redistest.Output(runs...))
	require.Equal(t, 4, strings.Count(redistest.Output(runs...), "insufficient funds"), redistest.Output(runs...))
	requireCents(20)

	exec("UPDATE wallets SET cents = 100; UPDATE fencing_tokens SET token = 2 * token WHERE resource = 'shop:prod:locks:wallet:ann'") // a later holder
	require.ErrorContains(t, program.Start(server.Addr, "", database).Wait(), "stale fencing token")
	requireCents(100)
}
