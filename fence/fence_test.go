package fence_test

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
)

func TestInvalidTokenOrResourceIsReported(t *testing.T) {
	for _, test := range []struct {
		resource string
		token    int64
		want     string
	}{
		{"a", 0, "0 is not a fencing token"},
		{"a", -1, "-1 is not a fencing token"},
		{"", 1, "has 0 bytes"},
		{strings.Repeat("a", 513), 1, "has 513 bytes"},
	} {
		_, evalErr := fence.Eval(ctx, nil, test.resource, test.token, "", nil)
		for _, err := range []error{
			new(fence.Guard).Do(ctx, test.resource, test.token, nothing),
			fence.Check(ctx, nil, fence.SQLite, test.resource, test.token),
			evalErr,
		} {
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
			require.ErrorContains(t, err, test.want)
		}
	}
	require.ErrorContains(t, fence.Check(ctx, nil, 0, "a", 1), "there is no dialect 0")
	require.ErrorContains(t, fence.Check(ctx, nil, fence.SQLite, "a", 1), "the transaction is nil")
	_, err := fence.Eval(ctx, nil, "a", 1, "", nil)
	require.ErrorContains(t, err, "the client is nil")
}

func TestNilContextIsRefused(t *testing.T) {
	var none context.Context
	_, evalErr := fence.Eval(none, nil, "a", 1, "", nil)
	for _, err := range []error{
		new(fence.Guard).Do(none, "a", 1, nothing),
		fence.Check(none, nil, fence.SQLite, "a", 1),
		new(recordedTx).run(none, nothing),
		evalErr,
	} {
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		require.ErrorContains(t, err, "the context is nil")
	}
}
