package fence_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/redislocktest"
)

func TestPermitTokenIsRejectedForFencing(t *testing.T) {
	locks := redislocktest.New(t)
	header := func(ctx context.Context) (sent string) {
		transport := &fence.Transport{Base: roundTripper(func(r *http.Request) (*http.Response, error) {
			sent = r.Header.Get(fence.Header)
			return &http.Response{Body: http.NoBody}, nil
		})}
		_, err := transport.RoundTrip(httptest.NewRequestWithContext(ctx, "PUT", "/", nil))
		require.NoError(t, err)
		return sent
	}
	withPermit := func(ctx context.Context, fn func(ctx context.Context)) error {
		return locks.Semaphore("calls", 5).Do(ctx, 1, time.Minute, func(ctx context.Context) error { fn(ctx); return nil })
	}

	require.NoError(t, locks.Do(ctx, "order", time.Minute, func(ctx context.Context) error {
		order := redislock.FromContext(ctx)
		return withPermit(ctx, func(ctx context.Context) {
			require.Same(t, order, fence.LockOf(ctx))
			require.Equal(t, fmt.Sprint(order.Token(), " order"), header(ctx))
			require.NoError(t, new(fence.Guard).Do(ctx, order.Key(), order.Token(), nothing))
		})
	}))
	require.NoError(t, withPermit(ctx, func(ctx context.Context) {
		require.Nil(t, fence.LockOf(ctx))
		require.Empty(t, header(ctx))
		permit := redislock.FromContext(ctx)
		_, evalErr := fence.Eval(ctx, locks.Client(), permit.Key(), permit.Token(), "", nil)
		for _, err := range []error{
			new(fence.Guard).Do(ctx, permit.Key(), permit.Token(), nothing),
			fence.Check(ctx, nil, fence.SQLite, permit.Key(), permit.Token()),
			evalErr,
		} {
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
			require.ErrorContains(t, err, `"calls" is a semaphore`)
		}
	}))
}
