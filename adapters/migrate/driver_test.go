package migratelock_test

import (
	"fmt"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-migrate/migrate/v4/database"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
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

// A journal notes each lock and each version.
type journal struct {
	advisory
	refuses int // a version that cannot be set

	mu      sync.Mutex
	entries []string
	version int
	dirty   bool
}

func (j *journal) Lock() error {
	err := j.advisory.Lock()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.entries = append(j.entries, "lock")
	return err
}

func (j *journal) SetVersion(version int, dirty bool) error {
	if version == j.refuses {
		return io.ErrUnexpectedEOF
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.version, j.dirty = version, dirty
	j.entries = append(j.entries, fmt.Sprintf("%d dirty=%v locked=%v", version, dirty, len(j.taken) == 1))
	return nil
}

func (j *journal) Version() (int, bool, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.version, j.dirty, nil
}

func requireClean(t *testing.T, db database.Driver, want int) {
	t.Helper()
	version, dirty, err := db.Version()
	require.NoError(t, err)
	require.Equal(t, want, version)
	require.False(t, dirty)
}

// Postgres gives an imitation the name of the drivers for PostgreSQL.
type Postgres struct{ database.Driver }

// afterOneMigration runs test with a driver for PostgreSQL that is locked and has just finished migration 1.
func afterOneMigration(t *testing.T, test func(t *testing.T, db *journal, wrapped database.Driver)) {
	synctest.Test(t, func(t *testing.T) {
		locks, db := redislocktest.New(t), &journal{advisory: newAdvisory()}
		wrapped := migratelock.Wrap(&Postgres{db}, locks.LockManager, "key", time.Minute)
		require.NoError(t, wrapped.Lock())
		require.NoError(t, wrapped.SetVersion(1, true))
		require.Empty(t, db.taken, "while the migration runs")
		require.NoError(t, wrapped.SetVersion(1, false))
		test(t, db, wrapped)
		requireBothFree(t, locks, db.advisory)
	})
}

func TestDatabaseIsLockedOnceAndThenStaysDirty(t *testing.T) {
	afterOneMigration(t, func(t *testing.T, db *journal, wrapped database.Driver) {
		requireClean(t, wrapped, 1)
		require.NoError(t, wrapped.SetVersion(2, true))
		time.Sleep(time.Hour)
		require.NoError(t, wrapped.SetVersion(2, false))
		require.NoError(t, wrapped.Unlock())
		require.Equal(t, []string{"lock", "1 dirty=true locked=true", "2 dirty=true locked=false", "2 dirty=false locked=false"}, db.entries)
	})
}

func TestDatabaseIsCleanInAPauseBetweenMigrations(t *testing.T) {
	afterOneMigration(t, func(t *testing.T, db *journal, wrapped database.Driver) {
		time.Sleep(time.Second)
		requireClean(t, db, 1)
		require.NoError(t, wrapped.SetVersion(2, true))
		require.Equal(t, "2 dirty=true locked=true", db.entries[len(db.entries)-1])
		require.Empty(t, db.taken, "while the migration runs")
		require.NoError(t, wrapped.Unlock())
	})
}

func TestOutsiderThatTakesOverInAPauseIsNotRepeated(t *testing.T) {
	afterOneMigration(t, func(t *testing.T, db *journal, wrapped database.Driver) {
		time.Sleep(time.Second)
		require.NoError(t, db.Lock())
		time.AfterFunc(time.Second, func() { _, _ = db.SetVersion(2, false), db.Unlock() })
		require.ErrorIs(t, wrapped.SetVersion(2, true), database.ErrLocked)
		require.NoError(t, wrapped.Unlock())
		requireClean(t, db, 2)
	})
}

func TestFinishedMigrationIsRecordedIfTheNextCannotBegin(t *testing.T) {
	afterOneMigration(t, func(t *testing.T, db *journal, wrapped database.Driver) {
		db.refuses = 2
		require.ErrorIs(t, wrapped.SetVersion(2, true), io.ErrUnexpectedEOF)
		require.NoError(t, wrapped.Unlock())
		requireClean(t, db, 1)
	})
}

func TestUnlockReportsAVersionThatWasNotRecorded(t *testing.T) {
	afterOneMigration(t, func(t *testing.T, db *journal, wrapped database.Driver) {
		db.refuses = 1
		require.ErrorIs(t, wrapped.Unlock(), io.ErrUnexpectedEOF)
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

// The driver may be MongoDB's, or a wrapper of it. That drops the version before it writes the next.
func TestOtherDriversWriteEachVersionAtOnceAndUnderTheirLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, db := redislocktest.New(t), &journal{advisory: newAdvisory()}
		wrapped := migratelock.Wrap(db, locks.LockManager, "key", time.Minute)
		require.NoError(t, wrapped.Lock())
		for _, version := range []int{1, 2} {
			require.NoError(t, wrapped.SetVersion(version, true))
			require.Empty(t, db.taken, "while the migration runs")
			require.NoError(t, wrapped.SetVersion(version, false))
			requireClean(t, db, version)
		}
		require.NoError(t, wrapped.Unlock())
		require.Equal(t, []string{
			"lock", "1 dirty=true locked=true",
			"lock", "1 dirty=false locked=true", "2 dirty=true locked=true",
			"lock", "2 dirty=false locked=true",
		}, db.entries)
		requireBothFree(t, locks, db.advisory)
	})
}

// inEachKind runs test with a locked driver for PostgreSQL, and with one for another database.
func inEachKind(t *testing.T, test func(t *testing.T, locks *redislocktest.Manager, db *journal, wrapped database.Driver)) {
	for name, as := range map[string]func(*journal) database.Driver{
		"PostgreSQL": func(db *journal) database.Driver { return &Postgres{db} },
		"another":    func(db *journal) database.Driver { return db },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, db := redislocktest.New(t), &journal{advisory: newAdvisory()}
				wrapped := migratelock.Wrap(as(db), locks.LockManager, "key", time.Minute)
				require.NoError(t, wrapped.Lock())
				defer wrapped.Close()
				test(t, locks, db, wrapped)
			})
		})
	}
}

func TestLossIsFoundBeforeTheDirtyMarkGoes(t *testing.T) {
	inEachKind(t, func(t *testing.T, locks *redislocktest.Manager, db *journal, wrapped database.Driver) {
		require.NoError(t, wrapped.SetVersion(1, true))
		locks.Client().Del(t.Context(), "key") // no renewal is due
		locks.Slow(time.Second)
		ended := make(chan error)
		go func() { ended <- wrapped.SetVersion(1, false) }()
		time.Sleep(time.Second / 2)
		_, dirty, _ := db.Version()
		require.ErrorIs(t, <-ended, redislock.ErrLost)
		require.True(t, dirty, "while Redis is asked")
		require.NoError(t, wrapped.Unlock())
		requireClean(t, db, 1)
	})
}

func TestLossSaysWhetherTheStepIsRecorded(t *testing.T) {
	inEachKind(t, func(t *testing.T, locks *redislocktest.Manager, db *journal, wrapped database.Driver) {
		require.NoError(t, wrapped.SetVersion(1, true))
		locks.Lose("key")
		err := wrapped.SetVersion(1, false)
		require.ErrorIs(t, err, redislock.ErrLost)
		require.ErrorContains(t, err, "version 1, which is done and recorded")
		requireClean(t, db, 1)
	})
	inEachKind(t, func(t *testing.T, locks *redislocktest.Manager, db *journal, wrapped database.Driver) {
		require.NoError(t, wrapped.SetVersion(1, true))
		locks.Lose("key")
		db.refuses = 1
		err := wrapped.SetVersion(1, false)
		require.ErrorIs(t, err, io.ErrUnexpectedEOF)
		require.NotContains(t, err.Error(), "recorded")
	})
}

func TestLossInAPauseIsFoundBeforeTheNextMigration(t *testing.T) {
	inEachKind(t, func(t *testing.T, locks *redislocktest.Manager, db *journal, wrapped database.Driver) {
		require.NoError(t, wrapped.SetVersion(1, true))
		time.Sleep(12 * time.Second) // the pause falls between two renewals
		require.NoError(t, wrapped.SetVersion(1, false))
		locks.Client().Del(t.Context(), "key")
		time.Sleep(time.Second)
		require.ErrorIs(t, wrapped.SetVersion(2, true), redislock.ErrLost)
		requireClean(t, db, 1)
	})
}

func TestHundredsOfMigrationsFinishWithinTheLeaseWhileRedisIsSilent(t *testing.T) {
	inEachKind(t, func(t *testing.T, locks *redislocktest.Manager, _ *journal, wrapped database.Driver) {
		locks.Slow(time.Hour)
		for version := 1; version <= 400; version++ {
			require.NoError(t, wrapped.SetVersion(version, true))
			require.NoError(t, wrapped.SetVersion(version, false))
		}
	})
}
