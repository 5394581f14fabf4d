package fence_test

import (
	"context"
	"database/sql"
	"maps"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/redislocktest"
)

func commitFenced(ctx context.Context, db *sql.DB, write func(*sql.Tx) error) error {
	tx, err := db.BeginTx(context.WithoutCancel(ctx), nil) // a lost lock must not cancel the commit
	if err != nil {
		return err
	}
	defer tx.Rollback()
	tokens := fence.LockOf(ctx).Tokens()
	for _, key := range slices.Sorted(maps.Keys(tokens)) { // a fixed order cannot deadlock
		if err := fence.Check(ctx, tx, fence.PostgreSQL, key, tokens[key]); err != nil {
			return err
		}
	}
	if err := write(tx); err != nil {
		return err
	}
	return tx.Commit()
}

// transfer commits move, unless a later holder of either account has written.
func transfer(ctx context.Context, locks *redislock.LockManager, db *sql.DB, from, to string, move func(*sql.Tx) error) error {
	moved := false
	err := locks.DoAll(ctx, []string{from, to}, 10*time.Second, func(ctx context.Context) error {
		err := commitFenced(ctx, db, move)
		moved = err == nil
		return err
	})
	if moved {
		return nil
	}
	return err
}

func TestPageShowsTheTestedCheck(t *testing.T) {
	page, err := os.ReadFile("../../../docs/fencing.md")
	require.NoError(t, err)
	source, err := os.ReadFile("several_test.go")
	require.NoError(t, err)
	function := regexp.MustCompile(`(?ms)^func commitFenced.*?^}$`).Find(source)
	require.NotEmpty(t, function)
	require.Contains(t, string(page), string(function))
}

func TestTransferFencesBothAccounts(t *testing.T) {
	db, err := startPostgres()
	require.NoError(t, err)
	d := &database{DB: db, dialect: fence.PostgreSQL}
	d.prepare(t)

	// Each log stands for an account, and has the name of its lock.
	accounts := func(t *testing.T) (from, to *databaseLog, move func(*sql.Tx) error) {
		from, to = d.log(t, t.Name()), d.log(t, t.Name())
		return from, to, func(tx *sql.Tx) error { return to.add(tx, 1) }
	}
	requireMoves := func(t *testing.T, to *databaseLog, want int) {
		t.Helper()
		entries, err := to.read()
		require.NoError(t, err)
		require.Len(t, slices.DeleteFunc(entries, func(entry int64) bool { return entry != 1 }), want)
	}

	t.Run("earlier holders are refused", func(t *testing.T) {
		locks := redislocktest.New(t)
		from, to, move := accounts(t)
		earlier, err := locks.TryLockAll(ctx, []string{from.name, to.name}, time.Minute)
		require.NoError(t, err)
		tokens := earlier.Tokens()
		require.NoError(t, earlier.Unlock())

		require.NoError(t, transfer(ctx, locks.LockManager, db, from.name, to.name, move))
		requireMoves(t, to, 1)
		require.ErrorIs(t, from.write(tokens[from.name]), fence.ErrStale)
		require.ErrorIs(t, to.write(tokens[to.name]), fence.ErrStale)
	})

	t.Run("a later holder of either account stops it", func(t *testing.T) {
		locks := redislocktest.New(t)
		for overtaken := range 2 {
			from, to, move := accounts(t)
			require.NoError(t, []*databaseLog{from, to}[overtaken].write(time.Now().Add(time.Hour).UnixMicro()))
			require.ErrorIs(t, transfer(ctx, locks.LockManager, db, from.name, to.name, move), fence.ErrStale)
			requireMoves(t, to, 0)
		}
	})

	t.Run("a loss after the check is no failure", func(t *testing.T) {
		locks := redislocktest.New(t)
		from, to, move := accounts(t)
		require.NoError(t, transfer(ctx, locks.LockManager, db, from.name, to.name, func(tx *sql.Tx) error {
			locks.Lose(from.name)
			return move(tx)
		}))
		requireMoves(t, to, 1)
	})
}
