package fence_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/fence"
)

var ctx = context.Background()

func nothing() error { return nil }

func TestGuardRefusesStaleTokens(t *testing.T) {
	var guard fence.Guard
	require.NoError(t, guard.Do(ctx, "a", 33, nothing))
	require.NoError(t, guard.Do(ctx, "a", 34, nothing))
	err := guard.Do(ctx, "a", 33, func() error {
		t.Error("it wrote all the same")
		return nil
	})
	require.ErrorIs(t, err, fence.ErrStale)
	var stale *fence.StaleError
	require.ErrorAs(t, err, &stale)
	require.Equal(t, fence.StaleError{Resource: "a", Token: 33, Highest: 34}, *stale)
	require.EqualError(t, err, `fence: "a": stale fencing token 33: the highest token seen is 34`)
	require.NoError(t, guard.Do(ctx, "a", 34, nothing), "the same holder comes again")
	require.NoError(t, guard.Do(ctx, "b", 33, nothing), "another resource")

	failed := errors.New("failed")
	require.Equal(t, failed, guard.Do(ctx, "a", 34, func() error { return failed }))
}

// The strings of fiber and fasthttp point into a buffer that the next request overwrites.
func TestGuardRemembersANameWhoseMemoryIsReused(t *testing.T) {
	var guard fence.Guard
	buffer := []byte("a")
	require.NoError(t, guard.Do(ctx, unsafe.String(&buffer[0], len(buffer)), 34, nothing))
	buffer[0] = 'b'
	require.ErrorIs(t, guard.Do(ctx, "a", 33, nothing), fence.ErrStale)
}

// A successor waits until the previous holder has finished writing, or until its own context ends.
func TestGuardSerializesWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var guard fence.Guard
		goOn := make(chan struct{})
		var story []string
		go func() {
			require.Panics(t, func() {
				_ = guard.Do(ctx, "a", 33, func() error {
					<-goOn
					story = append(story, "33 has written")
					panic("and fallen")
				})
			})
		}()
		synctest.Wait()

		impatient, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		require.ErrorIs(t, guard.Do(impatient, "a", 34, nothing), context.DeadlineExceeded)
		require.NoError(t, guard.Do(ctx, "b", 33, nothing), "another resource need not wait")
		go func() {
			require.NoError(t, guard.Do(ctx, "a", 34, func() error {
				story = append(story, "34 has written")
				return nil
			}))
		}()
		synctest.Wait()
		require.Empty(t, story)
		close(goOn)
		synctest.Wait()
		require.Equal(t, []string{"33 has written", "34 has written"}, story)
	})
}

func TestGuardEvictsIdleResources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		guard := fence.Guard{Forget: time.Hour}
		require.NoError(t, guard.Do(ctx, "in use", 34, func() error {
			require.NoError(t, guard.Do(ctx, "old", 34, nothing))
			time.Sleep(time.Hour)
			for i := range 2000 {
				require.NoError(t, guard.Do(ctx, fmt.Sprint(i), 34, nothing))
			}
			return nil
		}))
		require.NoError(t, guard.Do(ctx, "old", 33, nothing))
		require.ErrorIs(t, guard.Do(ctx, "in use", 33, nothing), fence.ErrStale)
		require.ErrorIs(t, guard.Do(ctx, "0", 33, nothing), fence.ErrStale, "it has been there for less than an hour")
	})
}

func TestTokensOfConcurrentWritersRise(t *testing.T) {
	var guard fence.Guard
	var written []int64 // needs no mutex: the guard serializes the writes
	var wait sync.WaitGroup
	for i := range int64(8) {
		wait.Go(func() {
			for token := i + 1; token < 1000; token += 8 {
				err := guard.Do(ctx, "a", token, func() error {
					written = append(written, token)
					return nil
				})
				if err != nil && !errors.Is(err, fence.ErrStale) {
					t.Error(err)
				}
			}
		})
	}
	wait.Wait()
	require.NotEmpty(t, written)
	require.True(t, slices.IsSorted(written), written)
}
