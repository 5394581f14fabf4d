package fence_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	pgxfence "github.com/redislock/redislock/adapters/pgx"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// beforeCancel returns a configuration for a single connection, whose cancel requests call wait before they connect.
func beforeCancel(config *pgxpool.Config, wait func(context.Context)) *pgxpool.Config {
	config = config.Copy()
	dial := config.ConnConfig.DialFunc
	var dials atomic.Int64
	config.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if dials.Add(1) > 1 {
			wait(ctx)
		}
		return dial(ctx, network, addr)
	}
	return config
}

// A cancel request takes a moment, as over a network. On a busy machine it may take over its second, hence the attempts.
func TestPgxTransactCancelsItsStatementBehindPgBouncer(t *testing.T) {
	d, routes := routesToPostgres(t)
	locks := adaptertest.Manager(t, redistest.Start(t).Client(nil))
	const sleepers = " FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
	sleeping := func() bool { return d.QueryRow("SELECT true"+sleepers).Scan(new(bool)) == nil }

	successorCommits := func(heedsContext bool) bool {
		defer d.Exec("SELECT pg_terminate_backend(pid, 60000)" + sleepers)
		l := pgxLine(t, beforeCancel(routes["PgBouncer"], func(context.Context) { time.Sleep(50 * time.Millisecond) }), true)
		result := make(chan error, 1)
		go func() {
			result <- locks.Do(patient(t), t.Name(), time.Hour, func(held context.Context) error {
				return l.transact(held, func(own context.Context, exec executor) error {
					if !heedsContext {
						own = ctx
					}
					return exec(own, "SELECT pg_sleep(3600)")
				})
			})
		}()
		require.Eventually(t, sleeping, patience, 10*time.Millisecond)
		breakLocks(t, locks, t.Name())
		require.ErrorIs(t, <-result, redislock.ErrBroken)
		return locks.Do(ctx, t.Name(), 5*time.Second, func(held context.Context) error {
			return pgxLine(t, routes["PgBouncer"].Copy(), true).transact(held, noStatements)
		}) == nil
	}
	for _, heedsContext := range []bool{true, false} {
		for attempt := 1; !successorCommits(heedsContext); attempt++ {
			require.Less(t, attempt, 4, "the statement keeps the row; it heeds its context: %v", heedsContext)
		}
	}
}

func noStatements(context.Context, executor) error { return nil }

// The cancel request is under way until Transact has returned.
func TestPgxTransactBeginsNoStatementAfterItsCancelRequest(t *testing.T) {
	locks := adaptertest.Manager(t, redistest.Start(t).Client(nil))
	cancelling, isCancelling := context.WithTimeout(ctx, patience)
	defer isCancelling()
	test := patient(t)
	l := pgxLine(t, beforeCancel(newPgxLog(t).pool.Config(), func(context.Context) { isCancelling(); <-test.Done() }), true)
	err := locks.Do(ctx, t.Name(), time.Hour, func(held context.Context) error {
		return l.transact(held, func(_ context.Context, exec executor) error {
			breakLocks(t, locks, t.Name())
			<-cancelling.Done()
			require.Error(t, exec(ctx, "SELECT 1"))
			return nil
		})
	})
	require.ErrorIs(t, err, redislock.ErrBroken)
	require.ErrorIs(t, cancelling.Err(), context.Canceled)
	require.NoError(t, test.Err(), "Transact has waited for a connection that pgx has given up")
}

func TestPgxTransactRollsBackIfNobodyTakesItsCancelRequest(t *testing.T) {
	log := newPgxLog(t)
	successor := log.ledger(t, redistest.Start(t))
	l := pgxLine(t, beforeCancel(log.pool.Config(), func(ctx context.Context) { <-ctx.Done() }), true)
	err := successor.locks.Do(ctx, log.name, time.Hour, func(held context.Context) error {
		return l.transact(held, func(context.Context, executor) error {
			breakLocks(t, successor.locks, log.name)
			require.NoError(t, successor.hold(successor.enter(2)))
			return nil
		})
	})
	require.ErrorIs(t, err, redislock.ErrBroken)
}

func TestPgxTransactRefusesNil(t *testing.T) {
	var none context.Context
	fn := func(context.Context, pgx.Tx) error { return nil }
	for _, err := range []error{
		pgxfence.Transact(none, new(pgx.Conn), pgx.TxOptions{}, fn),
		pgxfence.Transact(ctx, nil, pgx.TxOptions{}, fn),
		pgxfence.Transact(ctx, (*pgx.Conn)(nil), pgx.TxOptions{}, fn),
		pgxfence.Transact(ctx, (*pgxpool.Conn)(nil), pgx.TxOptions{}, fn),
		pgxfence.Transact(ctx, (*pgxpool.Pool)(nil), pgx.TxOptions{}, fn),
	} {
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		require.ErrorContains(t, err, "is nil")
	}
}
