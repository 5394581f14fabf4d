//go:build unix

package postgrestest

import (
	"context"
	"database/sql"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/lib/pq"
	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	gooselock "github.com/redislock/redislock/adapters/goose"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// A single is a database with one migration, which runs in this process.
type single struct {
	db     *sql.DB
	store  database.Store
	client *redis.Client
}

func newSingle(t *testing.T) *single {
	t.Parallel()
	db, err := sql.Open("postgres", adaptertest.Postgres(t))
	require.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	store, err := database.NewStore(goose.DialectPostgres, goose.DefaultTablename)
	require.NoError(t, err)
	return &single{db, store, redistest.Start(t).Client(nil)}
}

func (s *single) up(t *testing.T, statements string, then func()) error {
	step := &goose.GoFunc{RunTx: func(_ context.Context, tx *sql.Tx) error {
		defer then()
		_, err := tx.Exec(statements)
		return err
	}}
	provider, err := gooselock.New(adaptertest.Manager(t, s.client), key).NewProviderWithStore(goose.DialectPostgres, s.store, s.db, nil,
		goose.WithGoMigrations(goose.NewGoMigration(1, step, nil)))
	require.NoError(t, err)
	_, err = provider.Up(t.Context())
	return err
}

// beforeLockCommand is called before each command that names the lock.
type beforeLockCommand func()

func (beforeLockCommand) DialHook(next redis.DialHook) redis.DialHook { return next }

func (f beforeLockCommand) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		f.see(cmds...)
		return next(ctx, cmds)
	}
}

func (f beforeLockCommand) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		f.see(cmd)
		return next(ctx, cmd)
	}
}

func (f beforeLockCommand) see(cmds ...redis.Cmder) {
	if slices.ContainsFunc(cmds, func(cmd redis.Cmder) bool { return strings.Contains(cmd.String(), key) }) {
		f()
	}
}

func TestNoTransactionWaitsForRedis(t *testing.T) {
	s := newSingle(t)
	var migrated, asked atomic.Bool
	s.client.AddHook(beforeLockCommand(func() {
		if migrated.Swap(false) {
			var open int
			assert.NoError(t, s.db.QueryRow("SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction'").Scan(&open))
			assert.Zero(t, open)
			asked.Store(true)
		}
	}))
	require.NoError(t, s.up(t, "CREATE TABLE t (n int)", func() { migrated.Store(true) }))
	require.True(t, asked.Load())
}

func TestFailedCommitIsReportedWithItsCauseAlone(t *testing.T) {
	err := newSingle(t).up(t, "CREATE TABLE t (n int UNIQUE INITIALLY DEFERRED); INSERT INTO t VALUES (1), (1)", func() {})
	var cause *pq.Error
	require.ErrorAs(t, err, &cause)
	require.Equal(t, "t_n_key", cause.Constraint)
	require.EqualError(t, err, "partial migration error (type:go,version:1): "+cause.Error())
}

// A carelessStore ignores an error, which leaves the transaction aborted.
type carelessStore struct{ database.Store }

func (s carelessStore) Insert(ctx context.Context, db database.DBTxConn, req database.InsertRequest) error {
	err := s.Store.Insert(ctx, db, req)
	if req.Version != 0 {
		_, _ = db.ExecContext(ctx, "INSERT INTO missing VALUES (1)")
	}
	return err
}

func TestAbortedTransactionIsNotTakenForCommitted(t *testing.T) {
	s := newSingle(t)
	s.store = carelessStore{s.store}
	require.ErrorContains(t, s.up(t, "CREATE TABLE t (n int)", func() {}), "transaction is aborted")
}
