package fence_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
	"modernc.org/sqlite"

	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

var ctx = context.Background()

// A storage has a log, to which holders of a lock add their tokens.
type storage interface {
	write(token int64) error
	read() ([]int64, error)
}

// inEach runs a test in each storage at once, and in databases at each level of isolation.
func inEach(t *testing.T, test func(t *testing.T, s storage)) {
	inEachDatabase(t, patience, func(t *testing.T, d *database) { test(t, d.log(t, t.Name())) })
	t.Run("pgx", func(t *testing.T) {
		t.Parallel()
		test(t, newPgxLog(t))
	})
	t.Run("redis", func(t *testing.T) {
		t.Parallel()
		test(t, redisLog{redistest.Start(t).Client(nil), "log"})
	})
}

// A database is one at a level of isolation.
type database struct {
	*sql.DB
	dialect fence.Dialect
	level   sql.IsolationLevel
	waiting string // the query that tells how many transactions wait for others; empty: none ever does
}

// inEachDatabase runs a test in each. In SQLite, which only knows locks of the whole file,
// one waits for so long for it.
func inEachDatabase(t *testing.T, wait time.Duration, test func(t *testing.T, d *database)) {
	levels := func(start func() (*sql.DB, error), d database) func(*testing.T) {
		return func(t *testing.T) {
			t.Parallel()
			db, err := start()
			require.NoError(t, err)
			d.DB = db
			for _, d.level = range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable} {
				t.Run(d.level.String(), func(t *testing.T) { d.prepare(t); test(t, &d) })
			}
		}
	}
	t.Run("postgresql", levels(startPostgres, database{
		dialect: fence.PostgreSQL,
		waiting: "SELECT count(*) FROM pg_locks WHERE NOT granted",
	}))
	t.Run("mariadb", levels(startMariaDB, database{
		dialect: fence.MySQL,
		waiting: "SELECT variable_value FROM information_schema.global_status WHERE variable_name = 'innodb_row_lock_current_waits'",
	}))
	t.Run("sqlite", func(t *testing.T) {
		t.Parallel()
		d := &database{DB: startSQLite(t, wait), dialect: fence.SQLite}
		d.prepare(t)
		test(t, d)
	})
}

// preparing keeps tests from creating a table at the same moment, which PostgreSQL may refuse.
var preparing sync.Mutex

func (d *database) prepare(t *testing.T) {
	t.Helper()
	preparing.Lock()
	defer preparing.Unlock()
	for range 2 { // it does no harm where the table is there
		_, err := d.Exec(fence.Schema(d.dialect))
		require.NoError(t, err)
	}
	_, err := d.Exec("CREATE TABLE IF NOT EXISTS logs (name varchar(250) PRIMARY KEY, tokens text NOT NULL)")
	require.NoError(t, err)
}

// databaseLog is a row that is read, changed and written back as a whole: what is written
// without having seen the last entry makes that one disappear.
type databaseLog struct {
	*database
	name string
}

// logs numbers the logs, as the servers outlive a test that is repeated.
var logs atomic.Int64

func (d *database) log(t *testing.T, name string) *databaseLog {
	t.Helper()
	name = fmt.Sprint(name, " ", logs.Add(1))
	_, err := d.Exec(fmt.Sprintf("INSERT INTO logs VALUES ('%s', '')", name))
	require.NoError(t, err)
	return &databaseLog{d, name}
}

func (l *databaseLog) begin() (*sql.Tx, error) {
	return l.BeginTx(ctx, &sql.TxOptions{Isolation: l.level})
}

func (l *databaseLog) check(tx *sql.Tx, token int64) error {
	return fence.Check(ctx, tx, l.dialect, l.name, token)
}

func (l *databaseLog) add(tx *sql.Tx, token int64) error {
	tokens, err := l.text(tx)
	if err != nil {
		return err
	}
	_, err = tx.Exec(fmt.Sprintf("UPDATE logs SET tokens = '%s %d' WHERE name = '%s'", tokens, token, l.name))
	return err
}

func (l *databaseLog) text(in interface {
	QueryRow(query string, args ...any) *sql.Row
}) (tokens string, err error) {
	err = in.QueryRow(fmt.Sprintf("SELECT tokens FROM logs WHERE name = '%s'", l.name)).Scan(&tokens)
	return tokens, err
}

// write is what a service does.
func (l *databaseLog) write(token int64) error {
	for {
		if err := l.tryWrite(token); !toRepeat(err) {
			return err
		}
	}
}

func (l *databaseLog) tryWrite(token int64) error {
	tx, err := l.begin()
	if err != nil {
		return err
	}
	defer tx.Rollback() // does nothing after Commit
	if err := l.check(tx, token); err != nil {
		return err
	}
	if err := l.add(tx, token); err != nil {
		return err
	}
	return tx.Commit()
}

// toRepeat tells the errors after which a transaction is to be begun anew.
func toRepeat(err error) bool {
	var postgres *pgconn.PgError
	var mariadb *mysql.MySQLError
	var file *sqlite.Error
	switch {
	case errors.As(err, &postgres):
		return postgres.Code == "40001" || postgres.Code == "40P01" // not serializable, deadlock
	case errors.As(err, &mariadb):
		return mariadb.Number == 1213 || mariadb.Number == 1020 // deadlock, row has changed
	case errors.As(err, &file):
		return file.Code()&0xff == 5 // busy
	}
	return false
}

func (l *databaseLog) read() ([]int64, error) {
	text, err := l.text(l.DB)
	if err != nil {
		return nil, err
	}
	return parse(strings.Fields(text))
}

type redisLog struct {
	redis.UniversalClient
	name string
}

func (l redisLog) write(token int64) error {
	_, err := fence.Eval(ctx, l, l.name, token, `return redis.call('RPUSH', KEYS[1], ARGV[1])`, []string{l.name}, token)
	return err
}

func (l redisLog) read() ([]int64, error) {
	texts, err := l.LRange(ctx, l.name, 0, -1).Result()
	if err != nil {
		return nil, err
	}
	return parse(texts)
}

func parse(texts []string) ([]int64, error) {
	tokens := make([]int64, 0, len(texts))
	for _, text := range texts {
		token, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return nil, err
		}
		tokens = append(tokens, token)
	}
	return tokens, nil
}
