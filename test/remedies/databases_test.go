package remedies

import (
	"context"
	"database/sql"
	"strings"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// The settings of docs/fencing.md.
const (
	pgIdle     = "idle_in_transaction_session_timeout = '10s'"
	pgCheck    = "client_connection_check_interval = '1s'"
	mariaIdle  = "idle_transaction_timeout = 10"
	mariaLimit = "max_statement_time = 2"
	mySQLIdle  = "wait_timeout = 10"
)

// blockedFor is how long a successor tries, which is well beyond each of those settings.
const blockedFor = 30 * time.Second

// A service has a database with the table of tokens, and a lock manager.
type service struct {
	*sql.DB
	dialect fence.Dialect
	locks   *redislock.LockManager
}

// A database starts a server, and gives the service's sessions the settings in the way that the manual says.
type database func(t *testing.T, settings []string) service

func newService(t *testing.T, driver, source string, dialect fence.Dialect) service {
	db, err := sql.Open(driver, source)
	require.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	_, err = db.Exec(fence.Schema(dialect))
	require.NoError(t, err)
	return service{db, dialect, newManager(t, redistest.Start(t).Client(nil))}
}

func startPostgres(t *testing.T, settings []string) (url string) {
	url = adaptertest.Postgres(t)
	admin, err := sql.Open("pgx", url)
	require.NoError(t, err)
	defer admin.Close()
	for _, setting := range settings {
		_, err := admin.Exec("ALTER ROLE postgres SET " + setting)
		require.NoError(t, err)
	}
	return url
}

func postgres(t *testing.T, settings []string) service {
	return newService(t, "pgx", startPostgres(t, settings), fence.PostgreSQL)
}

func pgBouncer(t *testing.T, settings []string) service {
	return newService(t, "pgx", adaptertest.PgBouncer(t, startPostgres(t, settings))+"&default_query_exec_mode=exec", fence.PostgreSQL)
}

func mariaDB(t *testing.T, settings []string) service {
	return newService(t, "mysql", adaptertest.MariaDB(t)+"?"+strings.ReplaceAll(strings.Join(settings, "&"), " ", ""), fence.MySQL)
}

// leaveTransaction returns the connection of a holder that has checked its token, and whose lock is gone.
func (s service) leaveTransaction(t *testing.T) *sql.Conn {
	l := take(t, s.locks, key, ttl)
	conn, err := s.Conn(ctx)
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	tx, err := conn.BeginTx(ctx, nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = tx.Rollback() })
	require.NoError(t, fence.Check(ctx, tx, s.dialect, key, l.Token()))
	require.NoError(t, l.Unlock())
	return conn
}

// blocked reports whether a successor cannot commit, although it tries again after each error.
func (s service) blocked(t *testing.T) bool {
	trying, cancel := context.WithTimeout(ctx, blockedFor)
	defer cancel()
	for began := time.Now(); trying.Err() == nil; time.Sleep(50 * time.Millisecond) {
		err := s.locks.Do(trying, key, time.Minute, func(ctx context.Context) error {
			return fence.Transact(ctx, s.DB, s.dialect, nil, func(context.Context, *sql.Tx) error { return nil })
		})
		t.Logf("the successor, after %v: %v", time.Since(began).Round(100*time.Millisecond), err)
		if err == nil {
			return false
		}
	}
	return true
}

// frozenHolder sends nothing more after its check.
func frozenHolder(start database, settings ...string) stage {
	return func(t *testing.T) bool {
		s := start(t, settings)
		s.leaveTransaction(t)
		return s.blocked(t)
	}
}

// killedHolder loses its socket during a statement in PostgreSQL. It goes past pgx, which would cancel the statement.
func killedHolder(start database, settings ...string) stage {
	return func(t *testing.T) bool {
		s := start(t, settings)
		require.NoError(t, s.leaveTransaction(t).Raw(func(driverConn any) error {
			conn := driverConn.(*stdlib.Conn).Conn().PgConn()
			defer conn.Conn().Close()
			conn.Frontend().Send(&pgproto3.Query{String: "SELECT pg_sleep(3600)"})
			require.NoError(t, conn.Frontend().Flush())
			await(t, "the holder's statement runs", func() bool {
				return s.QueryRow("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'").Scan(new(int)) == nil
			})
			return nil
		}))
		return s.blocked(t)
	}
}

// abandonedStatement ends the context of a statement in MariaDB, to which that is the same as a killed holder. The
// statement waits for a row. SLEEP would not do: unlike real work, it looks whether its client is still there.
func abandonedStatement(settings ...string) stage {
	return func(t *testing.T) bool {
		s := mariaDB(t, settings)
		report, err := s.Conn(ctx)
		require.NoError(t, err)
		defer report.Close()
		for _, statement := range []string{
			"SET idle_transaction_timeout = 0", "CREATE TABLE stock AS SELECT 1 AS items", "BEGIN", "UPDATE stock SET items = 2",
		} {
			_, err := report.ExecContext(ctx, statement)
			require.NoError(t, err)
		}

		request, leave := context.WithCancel(ctx)
		defer leave()
		result := make(chan error, 1)
		go func() {
			result <- s.locks.Do(request, key, time.Minute, func(ctx context.Context) error {
				return fence.Transact(ctx, s.DB, s.dialect, nil, func(ctx context.Context, tx *sql.Tx) error {
					_, err := tx.ExecContext(ctx, "UPDATE stock SET items = 3")
					return err
				})
			})
		}()
		await(t, "the holder's statement runs", func() bool {
			const running = "SELECT 1 FROM information_schema.processlist WHERE info LIKE 'UPDATE stock%'"
			return len(result) > 0 || s.QueryRow(running).Scan(new(int)) == nil // a busy machine may miss it
		})
		leave()
		require.Error(t, <-result)
		return s.blocked(t)
	}
}
