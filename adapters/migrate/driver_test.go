package migratelock_test

import (
	"fmt"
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

// A row imitates a driver whose Lock fails while the lock is taken, as that of CockroachDB does.
type row struct{ advisory }

func (r row) Lock() error {
	select {
	case r.taken <- struct{}{}:
		return nil
	default:
		return database.ErrLocked
	}
}

func TestOutsiderIsAwaitedIfTheDriverDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, db := redislocktest.New(t), row{newAdvisory()}
		wrapped := migratelock.Wrap(db, locks.LockManager, "key", time.Minute)
		require.NoError(t, db.Lock())
		time.AfterFunc(30*time.Second, func() { _ = db.Unlock() })
		require.NoError(t, wrapped.Lock())
		require.NoError(t, wrapped.Unlock())
		requireBothFree(t, locks, db.advisory)
	})
}

// A journal notes each version, and whether the database was locked when it was set.
type journal struct {
	advisory
	entries []string
}

func (j *journal) SetVersion(version int, dirty bool) error {
	j.entries = append(j.entries, fmt.Sprintf("%d dirty=%v locked=%v", version, dirty, len(j.taken) == 1))
	return nil
}

func TestDatabaseIsEitherLockedOrDirty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, db := redislocktest.New(t), &journal{advisory: newAdvisory()}
		wrapped := migratelock.Wrap(db, locks.LockManager, "key", time.Minute)
		require.NoError(t, wrapped.Lock())
		require.NoError(t, wrapped.SetVersion(1, true))
		require.Empty(t, db.taken, "while the migration runs")
		require.NoError(t, wrapped.SetVersion(1, false))
		require.Len(t, db.taken, 1, "between migrations")

		require.NoError(t, wrapped.SetVersion(2, true))
		require.NoError(t, db.Lock()) // an outsider that freezes
		require.ErrorIs(t, wrapped.SetVersion(2, false), database.ErrLocked)
		require.NoError(t, wrapped.Unlock())
		require.Len(t, db.taken, 1, "the outsider's lock")
		require.NoError(t, db.Unlock())
		requireBothFree(t, locks, db.advisory)
		require.Equal(t, []string{
			"1 dirty=true locked=true", "1 dirty=false locked=true", "2 dirty=true locked=true", "2 dirty=false locked=true",
		}, db.entries)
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
