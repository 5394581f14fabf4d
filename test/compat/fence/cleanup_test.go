package fence_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/fence"
)

const day = 24 * time.Hour

func tokenOf(age time.Duration) int64 { return time.Now().Add(-age).UnixMicro() }

// cleanupBlock returns the block of docs/fencing.md that deletes old tokens in this database.
func (d *database) cleanupBlock(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/fencing.md")
	require.NoError(t, err)
	blocks := regexp.MustCompile("```sql\n([^`]*DELETE FROM fencing_tokens[^`]*)\n```").FindAllStringSubmatch(string(page), -1)
	require.Len(t, blocks, 3)
	return blocks[d.dialect-fence.PostgreSQL][1]
}

func statementsOf(block string) []string { return strings.SplitAfter(block, ";\n") }

// cleanupConn returns a connection that accepts several statements in one text.
func (d *database) cleanupConn(t *testing.T) *sql.Conn {
	t.Helper()
	db := d.DB
	if d.dialect == fence.MySQL {
		var socket string
		require.NoError(t, d.QueryRow("SELECT @@socket").Scan(&socket))
		var err error
		db, err = sql.Open("mysql", "unix("+socket+")/fence?multiStatements=true")
		require.NoError(t, err)
		t.Cleanup(func() { db.Close() })
	}
	conn, err := db.Conn(ctx)
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// prune repeats the texts until they delete nothing, or one fails.
func prune(ctx context.Context, conn *sql.Conn, texts []string) error {
	for again := true; again; {
		again = false
		for _, text := range texts {
			result, err := conn.ExecContext(ctx, text)
			if err != nil {
				return err
			}
			deleted, err := result.RowsAffected()
			if err != nil {
				return err
			}
			again = again || deleted > 0
		}
	}
	return nil
}

// withEachCleanup runs a test with each database's block, in both ways in which a job may send it.
func withEachCleanup(t *testing.T, test func(t *testing.T, d *database, texts []string)) {
	inEachDatabase(t, patience, func(t *testing.T, d *database) {
		block := d.cleanupBlock(t)
		t.Run("as one text", func(t *testing.T) { test(t, d, []string{block}) })
		if statements := statementsOf(block); len(statements) > 1 {
			t.Run("one by one", func(t *testing.T) { test(t, d, statements) })
		}
	})
}

func TestOldTokensArePruned(t *testing.T) {
	withEachCleanup(t, func(t *testing.T, d *database, texts []string) {
		old, recent := d.log(t, t.Name()+" old"), d.log(t, t.Name()+" recent")
		require.NoError(t, old.write(tokenOf(31*day)))
		require.NoError(t, recent.write(tokenOf(29*day)))
		rows := make([]string, 10_001) // more than one round deletes
		for i := range rows {
			rows[i] = fmt.Sprintf("('unused %d', 1)", i)
		}
		_, err := d.Exec("INSERT INTO fencing_tokens (resource, token) VALUES " + strings.Join(rows, ", "))
		require.NoError(t, err)

		require.NoError(t, prune(ctx, d.cleanupConn(t), texts))
		var left int
		require.NoError(t, d.QueryRow(fmt.Sprint("SELECT count(*) FROM fencing_tokens WHERE token < ", tokenOf(31*day))).Scan(&left))
		require.Zero(t, left)
		require.NoError(t, old.write(33))
		require.ErrorIs(t, recent.write(33), fence.ErrStale)
	})
}

// The job's connection goes back to a pool, where an open transaction would swallow the service's writes.
func TestFailedPruningLeavesNoTransactionOpen(t *testing.T) {
	withEachCleanup(t, func(t *testing.T, d *database, texts []string) {
		_, err := d.Exec("ALTER TABLE fencing_tokens RENAME COLUMN token TO hidden")
		require.NoError(t, err)
		t.Cleanup(func() {
			_, err := d.Exec("ALTER TABLE fencing_tokens RENAME COLUMN hidden TO token")
			require.NoError(t, err)
		})
		log, conn := d.log(t, t.Name()), d.cleanupConn(t)
		require.ErrorContains(t, prune(ctx, conn, texts), "column")

		_, err = conn.ExecContext(ctx, fmt.Sprintf("UPDATE logs SET tokens = '34' WHERE name = '%s'", log.name))
		require.NoError(t, err)
		stored, err := log.text(d)
		require.NoError(t, err)
		require.Equal(t, "34", stored, "what other connections see")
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
		conn, statements := d.cleanupConn(t), statementsOf(d.cleanupBlock(t))
		if d.dialect == fence.SQLite { // which has one writer at a time
			pruned := make(chan error, 1)
			go func() { pruned <- prune(soon, conn, statements) }()
			require.NoError(t, holder.Commit())
			require.NoError(t, <-pruned)
		} else {
			require.NoError(t, prune(soon, conn, statements), "it waits for the holder")
			require.NoError(t, unused.write(33))

			// Once more, in a transaction that keeps the locks of the DELETE, as if it were still running.
			last := len(statements) - 1
			require.NoError(t, prune(soon, conn, statements[:last]))
			pruning, err := conn.BeginTx(soon, nil)
			require.NoError(t, err)
			defer pruning.Rollback()
			_, err = pruning.ExecContext(soon, statements[last])
			require.NoError(t, err, "it waits for the holder")
			require.NoError(t, idle.write(tokenOf(0)))
			require.NoError(t, d.log(t, t.Name()+"later").write(tokenOf(0)))
			require.NoError(t, pruning.Commit())
			require.NoError(t, holder.Commit())
		}
		require.NoError(t, unused.write(32))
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
