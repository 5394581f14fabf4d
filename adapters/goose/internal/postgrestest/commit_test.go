//go:build unix

package postgrestest

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lib/pq"
	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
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

func (s *single) up(t *testing.T, statements string, then func(), opts ...redislock.LockOption) error {
	step := &goose.GoFunc{RunTx: func(_ context.Context, tx *sql.Tx) error {
		defer then()
		_, err := tx.Exec(statements)
		return err
	}}
	provider, err := gooselock.New(adaptertest.Manager(t, s.client), key, opts...).NewProviderWithStore(goose.DialectPostgres, s.store, s.db, nil,
		goose.WithGoMigrations(goose.NewGoMigration(1, step, nil)))
	require.NoError(t, err)
	_, err = provider.Up(t.Context())
	return err
}

// beforeExtension is called before each request that extends the lock by its lease of 30 s.
type beforeExtension func()

func (beforeExtension) DialHook(next redis.DialHook) redis.DialHook          { return next }
func (beforeExtension) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (f beforeExtension) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			if args := cmd.Args(); slices.Contains(args, any(key)) && fmt.Sprint(args[len(args)-1]) == "30000" {
				f()
			}
		}
		return next(ctx, cmds)
	}
}

func TestNoTransactionWaitsForRedis(t *testing.T) {
	s := newSingle(t)
	var migrated, asked atomic.Bool
	var open int
	var err error
	s.client.AddHook(beforeExtension(func() {
		if migrated.Swap(false) {
			// If this query is slow, the manager repeats its request, and goose goes on. So a transaction that begins later
			// does not count, and the answer may come after Up has returned.
			const query = "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction' AND xact_start < $1"
			err = s.db.QueryRow(query, time.Now()).Scan(&open)
			asked.Store(true)
		}
	}))
	oneLease := redislock.WithAutoRenew(30 * time.Second) // so that no renewal looks like the confirmation
	require.NoError(t, s.up(t, "CREATE TABLE t (n int)", func() { migrated.Store(true) }, oneLease))
	require.Eventually(t, asked.Load, time.Minute, 10*time.Millisecond)
	require.NoError(t, err)
	require.Zero(t, open)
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
