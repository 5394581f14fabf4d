package lock

import (
	"context"
	"os"
	"os/signal"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	own "github.com/redislock/redislock/internal/lock/testdata/context"
)

func TestStandardContextsAreKnownByTheirTypes(t *testing.T) {
	timed, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	signalled, stop := signal.NotifyContext(timed, os.Interrupt)
	defer stop()
	for _, ctx := range []context.Context{
		context.Background(), context.TODO(), t.Context(), timed, signalled, context.WithoutCancel(timed),
		context.WithValue(timed, contextKey{}, nil),
	} {
		require.True(t, isStandardContext(ctx), "%T", ctx)
	}
	for _, ctx := range own.Namesakes(timed) {
		require.False(t, isStandardContext(ctx), "%T", ctx)
		require.False(t, isStandardContext(context.WithValue(ctx, contextKey{}, nil)), "below %T", ctx)
	}
}

// A later Go may build its contexts in any of these ways.
func TestContextOfUnknownShapeHasNoParent(t *testing.T) {
	type numbered struct {
		Number int
		context.Context
	}
	for _, ctx := range append(own.Namesakes(t.Context()), &numbered{1, t.Context()}, context.Background(), (*numbered)(nil)) {
		_, ok := parentInFirstField(ctx)
		require.False(t, ok, "%T", ctx)
	}
}
