// Package fence_test tests the fence on real databases.
package fence_test

import (
	"database/sql"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// What fencing tokens are for: a holder is paused beyond its lease, its successor writes,
// it wakes and writes.
func TestHolderPausedBeyondItsLeaseIsRefused(t *testing.T) {
	server := redistest.Start(t)
	manager := func() *redislock.LockManager {
		m, err := redislock.NewLockManager(server.Client(nil))
		require.NoError(t, err)
		t.Cleanup(func() { m.Close() })
		return m
	}
	one, another := manager(), manager()
	inEach(t, func(t *testing.T, s storage) {
		paused, err := one.Acquire(ctx, t.Name(), time.Second)
		require.NoError(t, err)
		require.NoError(t, s.write(paused.Token()))
		<-paused.Done() // and nobody looks

		successor, err := another.Acquire(ctx, t.Name(), time.Minute)
		require.NoError(t, err)
		defer successor.Unlock()
		require.NoError(t, s.write(successor.Token()))

		err = s.write(paused.Token())
		require.ErrorIs(t, err, fence.ErrStale)
		var stale *fence.StaleError
		require.ErrorAs(t, err, &stale)
		require.Equal(t, successor.Token(), stale.Highest)
		require.Equal(t, paused.Token(), stale.Token)

		require.NoError(t, s.write(successor.Token()), "the same holder comes again")
		tokens, err := s.read()
		require.NoError(t, err)
		require.Equal(t, []int64{paused.Token(), successor.Token(), successor.Token()}, tokens)
	})
}

// Whoever writes at the same time, with whatever token: the tokens of what is written rise,
// for all who look, and no write is lost.
func TestTokensOfConcurrentWritersRise(t *testing.T) {
	const writers, writes = 8, 25
	inEach(t, func(t *testing.T, s storage) {
		var highest, written, refused atomic.Int64
		highest.Store(100)
		var wait sync.WaitGroup
		for range writers {
			wait.Go(func() {
				for range writes {
					// One in four is a new holder; the others have held the lock before.
					token := highest.Load() - rand.Int64N(3)
					if rand.IntN(4) == 0 {
						token = highest.Add(1)
					}
					switch err := s.write(token); {
					case err == nil:
						written.Add(1)
					case errors.Is(err, fence.ErrStale):
						refused.Add(1)
					default:
						t.Error(err)
						return
					}
				}
			})
		}
		done := make(chan struct{})
		go func() { wait.Wait(); close(done) }()

		defer wait.Wait()

		seen := []int64{}
		for over := false; !over; {
			select {
			case <-done:
				over = true // after one more look
			default:
			}
			tokens, err := s.read()
			require.NoError(t, err)
			require.True(t, slices.IsSorted(tokens), "a stale write is there: %v", tokens)
			require.GreaterOrEqual(t, len(tokens), len(seen))
			require.Equal(t, seen, tokens[:len(seen)], "what was there has changed")
			seen = tokens
		}
		require.Len(t, seen, int(written.Load()))
		require.NotZero(t, refused.Load())
		t.Logf("%d written, %d refused", written.Load(), refused.Load())
	})
}

// A holder that freezes in the middle of its transaction keeps its successor waiting, but
// only until the database ends the transaction, as it is told to in docs/fencing.md.
func TestHolderFrozenMidTransactionIsRolledBack(t *testing.T) {
	t.Parallel()
	settings := map[fence.Dialect]string{
		fence.PostgreSQL: "SET idle_in_transaction_session_timeout = '500ms'",
		fence.MySQL:      "SET idle_transaction_timeout = 1", // second
	}
	inEachDatabase(t, patience, func(t *testing.T, d *database) {
		setting := settings[d.dialect]
		if setting == "" || d.level != sql.LevelReadCommitted {
			return // SQLite has none; and the level makes no difference
		}
		log := d.log(t, t.Name())
		conn, err := d.Conn(ctx)
		require.NoError(t, err)
		defer conn.Close()
		_, err = conn.ExecContext(ctx, setting)
		require.NoError(t, err)
		frozen, err := conn.BeginTx(ctx, nil)
		require.NoError(t, err)
		require.NoError(t, log.check(frozen, 33))
		require.NoError(t, log.add(frozen, 33))

		require.NoError(t, log.write(34))
		require.Error(t, frozen.Commit())
		tokens, err := log.read()
		require.NoError(t, err)
		require.Equal(t, []int64{34}, tokens)
	})
}

// Names that some collations take for the same are those of different resources.
func TestResourceNamesAreComparedByteForByte(t *testing.T) {
	inEachDatabase(t, patience, func(t *testing.T, d *database) {
		tx, err := d.Begin()
		require.NoError(t, err)
		defer tx.Rollback()
		for i, name := range []string{"e", "E", "é", "e "} {
			require.NoError(t, fence.Check(ctx, tx, d.dialect, t.Name()+name, int64(34-i)))
		}
		long := strings.Repeat("é", 256)
		require.NoError(t, fence.Check(ctx, tx, d.dialect, long, 34))
		require.ErrorIs(t, fence.Check(ctx, tx, d.dialect, long, 33), fence.ErrStale)
	})
}

// The highest token lies in the slot of the resource, and so of the keys that are written.
func TestRedisCluster(t *testing.T) {
	t.Parallel()
	client := redistest.StartCluster(t, 1, 0).Client(nil)
	for _, name := range []string{"a", "b", "c", "order:{42}", "{order}:42"} {
		log := redisLog{client, name}
		require.NoError(t, log.write(34))
		require.ErrorIs(t, log.write(33), fence.ErrStale)
		require.NoError(t, log.write(34))
		tokens, err := log.read()
		require.NoError(t, err)
		require.Equal(t, []int64{34, 34}, tokens)
	}
}
