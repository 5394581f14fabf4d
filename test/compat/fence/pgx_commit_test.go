package fence_test

import (
	"context"
	"database/sql"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// A deferred trigger keeps the COMMIT waiting until the program has learned that its lock is lost. The wallets are in a
// schema of their own, as is the table of tokens.
func TestPgxReadmeProgramReportsAPaymentWhoseLockIsLostDuringCommit(t *testing.T) {
	const beforeCommit = "var cents int"
	program := redistest.BuildReadme(t, "../../../adapters/pgx/README.md",
		beforeCommit, beforeCommit+`; context.AfterFunc(ctx, func() { log.Print("context ended") })`)
	log, server := newPgxLog(t), redistest.Start(t)
	_, err := log.pool.Exec(ctx, `
		CREATE SCHEMA slow;
		CREATE TABLE slow.fencing_tokens (LIKE fencing_tokens INCLUDING ALL);
		CREATE TABLE slow.wallets AS SELECT 'ann' AS id, 100 AS cents;
		CREATE FUNCTION slow.gate() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(80); RETURN NULL; END';
		CREATE CONSTRAINT TRIGGER gate AFTER UPDATE ON slow.wallets INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow.gate()`)
	require.NoError(t, err)
	defer log.pool.Exec(ctx, "DROP SCHEMA slow CASCADE")
	gate, err := log.pool.Begin(ctx)
	require.NoError(t, err)
	defer gate.Rollback(ctx)
	_, err = gate.Exec(ctx, "SELECT pg_advisory_xact_lock(80)")
	require.NoError(t, err)

	run := program.Start(server.Addr, "", "DATABASE_URL="+log.pool.Config().ConnString()+" search_path=slow")
	require.Eventually(t, func() (committing bool) {
		err := log.QueryRow("SELECT true FROM pg_locks WHERE locktype = 'advisory' AND objid = 80 AND NOT granted").Scan(&committing)
		return err == nil
	}, patience, 10*time.Millisecond)
	locks := adaptertest.Manager(t, server.Client(nil))
	breakLocks(t, locks, adaptertest.ReadmePrefix+"wallet:ann")
	redistest.Await("context ended", 1, run)
	require.NoError(t, gate.Rollback(ctx))

	require.NoError(t, run.Wait())
	var cents int
	require.NoError(t, log.QueryRow("SELECT cents FROM slow.wallets").Scan(&cents))
	require.Equal(t, 20, cents)
}

func TestPgxReadmeProgramReleasesItsLockOnSIGTERM(t *testing.T) {
	const inTransaction = "var cents int"
	program := redistest.BuildReadme(t, "../../../adapters/pgx/README.md", inTransaction, inTransaction+`; log.Print("works"); <-ctx.Done()`)
	log, server := newPgxLog(t), redistest.Start(t)
	run := program.Start(server.Addr, "", "DATABASE_URL="+log.pool.Config().ConnString())
	redistest.Await("works", 1, run)
	run.Signal(syscall.SIGTERM)
	require.ErrorContains(t, run.Wait(), "exit status 1", "nothing was paid")
	require.Zero(t, server.Client(nil).Exists(ctx, adaptertest.ReadmePrefix+"wallet:ann").Val())
}

// The program hangs after its check, in a call that ignores the context.
func TestPgxReadmeProgramFreesItsRowWhenItsLockIsBroken(t *testing.T) {
	const afterCheck, key = "var cents int", adaptertest.ReadmePrefix + "wallet:ann"
	program := redistest.BuildReadme(t, "../../../adapters/pgx/README.md", afterCheck, `log.Print("hangs"); time.Sleep(time.Hour); `+afterCheck)
	log, server := newPgxLog(t), redistest.Start(t)
	run := program.Start(server.Addr, "", "DATABASE_URL="+log.pool.Config().ConnString())
	defer run.Signal(syscall.SIGKILL)
	redistest.Await("hangs", 1, run)

	locks := adaptertest.Manager(t, server.Client(nil))
	breakLocks(t, locks, key)
	require.NoError(t, locks.Do(patient(t), key, time.Minute, func(ctx context.Context) error {
		return fence.Transact(ctx, log.DB, fence.PostgreSQL, nil, func(context.Context, *sql.Tx) error { return nil })
	}))
}
