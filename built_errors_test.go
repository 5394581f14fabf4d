package redislock_test

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// Users build errors for their fakes.
func TestBuiltErrorsMatchLikeRealOnes(t *testing.T) {
	held := &redislock.HeldError{}
	for _, c := range []struct {
		cause                    error
		unavailable, notAcquired bool
	}{
		{cause: redislock.ErrUnavailable, unavailable: true},
		{cause: io.EOF, unavailable: true},
		{cause: &redislock.PauseError{Left: time.Minute}, unavailable: true},
		{cause: &redislock.ReplicationError{Required: 1}, unavailable: true},
		{cause: errors.Join(redislock.ErrQueueFull, io.EOF), unavailable: true, notAcquired: true},
		{cause: redislock.ErrQueueFull, notAcquired: true},
		{cause: errors.Join(redislock.ErrNotAcquired, held), notAcquired: true},
		{cause: errors.Join(context.DeadlineExceeded, held), notAcquired: true},
		{cause: errors.Join(context.Canceled, held)},
		{cause: errors.Join(redislock.ErrLost, io.EOF)},
		{cause: redislock.ErrClosed},
	} {
		err := &redislock.Error{Op: "do", Key: "key", Err: c.cause}
		require.Equal(t, c.unavailable, errors.Is(err, redislock.ErrUnavailable), err)
		require.Equal(t, c.notAcquired, errors.Is(err, redislock.ErrNotAcquired), err)
	}
}

func TestBuiltPauseAndReplicationErrorsCanBeRead(t *testing.T) {
	pause, found := errors.AsType[*redislock.PauseError](&redislock.Error{Op: "do", Err: &redislock.PauseError{Left: time.Minute}})
	require.True(t, found)
	require.Equal(t, time.Minute, pause.RetryAfter())
	require.EqualError(t, pause, "the restart guard holds new locks back for 1m0s")
	require.EqualError(t, &redislock.ReplicationError{Confirmed: 1, Required: 2, Timeout: time.Second}, "1 of 2 replicas confirmed it within 1s")
}
