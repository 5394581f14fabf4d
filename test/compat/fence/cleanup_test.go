package fence_test

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/fence"
)

const day = 24 * time.Hour

func tokenOf(age time.Duration) int64 { return time.Now().Add(-age).UnixMicro() }

// cleanup returns a connection that is set up as docs/fencing.md says, and the page's statement that deletes old tokens.
func (d *database) cleanup(t *testing.T) (*sql.Conn, string) {
	t.Helper()
	page, err := os.ReadFile("../../../docs/fencing.md")
	require.NoError(t, err)
	statements := regexp.MustCompile("(?m)^DELETE FROM fencing_tokens [^;]*").FindAllString(string(page), -1)
	require.Len(t, statements, 3)
	conn, err := d.Conn(ctx)
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	if d.dialect == fence.MySQL {
		_, err = conn.ExecContext(ctx, regexp.MustCompile("(?m)^SET [^;]*").FindString(string(page)))
		require.NoError(t, err)
	}
	return conn, statements[d.dialect-fence.PostgreSQL]
}

func TestOldTokensArePruned(t *testing.T) {
	inEachDatabase(t, patience, func(t *testing.T, d *database) {
		old, recent := d.log(t, t.Name()+" old"), d.log(t, t.Name()+" recent")
		require.NoError(t, old.write(tokenOf(31*day)))
		require.NoError(t, recent.write(tokenOf(29*day)))
		conn, statement := d.cleanup(t)
		_, err := conn.ExecContext(ctx, statement)
		require.NoError(t, err)
		require.NoError(t, old.write(33))
		require.ErrorIs(t, recent.write(33), fence.ErrStale)
	})
}

// Holders are in the middle of their transactions, on an old row, a recent one and a new one.
func TestPruningBesideHolders(t *testing.T) {
	inEachDatabase(t, patience, func(t *testing.T, d *database) {
		row := func(name string, age time.Duration) *databaseLog {
			log := d.log(t, t.Name()+name)
			require.NoError(t, log.write(tokenOf(age)))
			return log
		}
		unused, idle := row("unused", 31*day), row("idle", day)
		busy := []*databaseLog{row("old", 31*day), row("recent", day), d.log(t, t.Name()+"new")}
		holder, err := busy[0].begin()
		require.NoError(t, err)
		defer holder.Rollback()
		for _, log := range busy {
			require.NoError(t, log.check(holder, tokenOf(0)))
		}

		soon, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		conn, statement := d.cleanup(t)
		if d.dialect == fence.SQLite { // which has one writer at a time
			pruned := make(chan error, 1)
			go func() { _, err := conn.ExecContext(soon, statement); pruned <- err }()
			require.NoError(t, holder.Commit())
			require.NoError(t, <-pruned)
		} else {
			pruning, err := conn.BeginTx(soon, nil) // keeps the statement's locks, as if it were still running
			require.NoError(t, err)
			defer pruning.Rollback()
			_, err = pruning.ExecContext(soon, statement)
			require.NoError(t, err, "it waits for the holder")
			require.NoError(t, idle.write(tokenOf(0)))
			require.NoError(t, d.log(t, t.Name()+"later").write(tokenOf(0)))
			require.NoError(t, pruning.Commit())
			require.NoError(t, holder.Commit())
		}
		require.NoError(t, unused.write(33))
		for _, log := range busy {
			require.ErrorIs(t, log.write(tokenOf(time.Hour)), fence.ErrStale)
		}
	})
}

// docs/fencing.md warns of TRUNCATE in MariaDB, and recommends DELETE.
func TestStatementThatCommitsEndsTheFence(t *testing.T) {
	inEachDatabase(t, patience, func(t *testing.T, d *database) {
		if d.dialect == fence.SQLite {
			return // it has no TRUNCATE
		}
		_, err := d.Exec("CREATE TABLE IF NOT EXISTS ranking (place int)")
		require.NoError(t, err)
		for statement, commits := range map[string]bool{"TRUNCATE TABLE ranking": d.dialect == fence.MySQL, "DELETE FROM ranking": false} {
			log := d.log(t, t.Name())
			tx, err := log.begin()
			require.NoError(t, err)
			require.NoError(t, log.check(tx, 34))
			_, err = tx.Exec(statement)
			require.NoError(t, err)
			require.NoError(t, tx.Rollback())
			require.Equal(t, commits, errors.Is(log.write(33), fence.ErrStale), statement)
		}
	})
}
