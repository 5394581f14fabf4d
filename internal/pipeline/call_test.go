package pipeline

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/errs"
)

// An errorReply imitates an error reply from Redis.
type errorReply string

func (e errorReply) Error() string { return string(e) }
func (errorReply) RedisError()     {}

// withoutPools imitates a client without pool statistics, so that no failure is blamed on a stale connection.
type withoutPools struct{ redis.UniversalClient }

func (withoutPools) PoolStats() *redis.PoolStats { return nil }

func TestCallRetriesAccordingToPolicy(t *testing.T) {
	const failures = 7
	resend, retryTransient := Policy{Resend: withoutPools{}}, Policy{RetryTransientFor: time.Minute}
	for name, c := range map[string]struct {
		policy   Policy
		failure  error
		attempts int
	}{
		"no retry by default":          {Policy{}, io.EOF, 1},
		"a broken connection":          {resend, io.EOF, maxResendAttempts},
		"no retry of a final error":    {resend, errorReply("WRONGTYPE"), 1},
		"a moving slot":                {retryTransient, errorReply("TRYAGAIN"), failures + 1},
		"time for retries is over":     {Policy{RetryTransientFor: time.Millisecond}, errorReply("TRYAGAIN"), 1},
		"broken connection, no Resend": {retryTransient, io.EOF, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				attempts := 0
				_, err := Call(t.Context(), c.policy, func(context.Context) (any, error) {
					if attempts++; attempts <= failures {
						return nil, c.failure
					}
					return nil, nil
				})
				require.Equal(t, c.attempts, attempts)
				require.Equal(t, attempts <= failures, err != nil)
			})
		})
	}
}

func TestHangingCallIsAbandoned(t *testing.T) {
	for name, c := range map[string]struct {
		ends, quits, took time.Duration
		want              error
	}{
		"at its deadline":  {time.Minute, time.Minute, 2 * time.Second, errs.ErrNoAnswer},
		"with its context": {time.Second, time.Minute, time.Second, context.DeadlineExceeded},
		"with its manager": {time.Minute, time.Second, time.Second, errs.ErrClosed},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var manager base.Base
				require.NoError(t, manager.Init(nil))
				time.AfterFunc(c.quits, manager.CancelQuit)
				ctx, cancel := context.WithTimeout(t.Context(), c.ends)
				defer cancel()
				began, policy := time.Now(), Policy{Timeout: 2 * time.Second, JoinedBy: &manager}
				hang := func(context.Context) (any, error) { time.Sleep(time.Hour); return nil, nil }
				_, err := Call(ctx, policy, hang)
				took := time.Since(began)
				manager.Running.Wait()
				require.ErrorIs(t, err, c.want)
				require.Equal(t, c.took, took)
				require.Equal(t, time.Hour, time.Since(began), "Close must wait for the abandoned call")

				manager.Mu.Lock()
				manager.AdvanceTo(base.Closed)
				manager.Exit()
				_, err = Call(t.Context(), policy, hang)
				require.ErrorIs(t, err, errs.ErrClosed)
			})
		})
	}
}

func TestScriptSendsTextAfterNoScript(t *testing.T) {
	known := true
	var sent []bool
	for range 2 {
		_, err := Script(&known, func(known bool) (any, error) {
			sent = append(sent, known)
			return nil, errorReply("NOSCRIPT No matching script.")
		})
		require.Error(t, err)
	}
	require.Equal(t, []bool{true, false, false}, sent)
}
