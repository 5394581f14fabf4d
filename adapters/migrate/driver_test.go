package migratelock_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-migrate/migrate/v4/database"
	"github.com/stretchr/testify/require"

	migratelock "github.com/redislock/redislock/adapters/migrate"
	"github.com/redislock/redislock/redislocktest"
)

// An advisory imitates a driver whose Lock waits without a limit, as that of PostgreSQL does.
type advisory struct {
	database.Driver
	taken chan struct{}
}

func newAdvisory() advisory { return advisory{taken: make(chan struct{}, 1)} }

func (a advisory) Lock() error   { a.taken <- struct{}{}; return nil }
func (a advisory) Unlock() error { <-a.taken; return nil }
func (a advisory) Close() error  { return nil }

func requireBothFree(t *testing.T, locks *redislocktest.Manager, db advisory) {
	t.Helper()
	time.Sleep(time.Second)
	require.Empty(t, db.taken, "the database's lock")
	require.Zero(t, locks.Client().Exists(t.Context(), "key").Val(), "the lock in Redis")
}

func TestLockOfTheDatabaseIsTakenToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, db := redislocktest.New(t), newAdvisory()
		wrapped := migratelock.Wrap(db, locks.LockManager, "key", time.Minute)
		require.NoError(t, db.Lock()) // the migrate command
		start := time.Now()
		time.AfterFunc(time.Second, func() { _ = db.Unlock() })
		require.NoError(t, wrapped.Lock())
		require.Equal(t, time.Second, time.Since(start))
		require.Len(t, db.taken, 1)
		require.NoError(t, wrapped.Unlock())
		requireBothFree(t, locks, db)

		require.NoError(t, db.Lock())
		start = time.Now()
		require.ErrorIs(t, wrapped.Lock(), database.ErrLocked)
		require.Less(t, time.Since(start), time.Minute)
		require.NoError(t, db.Unlock())
		requireBothFree(t, locks, db)
	})
}

func TestCloseEndsAWait(t *testing.T) {
	for name, block := range map[string]func(*redislocktest.Manager, advisory) (unblock func() error){
		"for Redis": func(locks *redislocktest.Manager, _ advisory) func() error {
			return locks.Hold("key", time.Hour).Unlock
		},
		"for the database": func(_ *redislocktest.Manager, db advisory) func() error { _ = db.Lock(); return db.Unlock },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, db := redislocktest.New(t), newAdvisory()
				wrapped, unblock := migratelock.Wrap(db, locks.LockManager, "key", time.Minute), block(locks, db)
				start := time.Now()
				time.AfterFunc(time.Second, func() { _ = wrapped.Close() })
				require.ErrorContains(t, wrapped.Lock(), "the driver is closed")
				require.Equal(t, time.Second, time.Since(start))
				require.NoError(t, unblock())
				requireBothFree(t, locks, db)
			})
		})
	}
}
