package server

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/base"
)

// A lookup over a new connection takes three round trips.
func TestWatchDropsASilentSentinelButNoSlowOne(t *testing.T) {
	for lookup, wantDropped := range map[time.Duration]bool{4 * time.Second: false, time.Minute: true} {
		synctest.Test(t, func(t *testing.T) {
			var dropped atomic.Bool
			w := &SentinelWatch{base: new(base.Base), lookUp: func(ctx context.Context) error {
				if err := ctx.Err(); err != nil && !errors.Is(err, context.Canceled) { // see goredis.DropSentinel
					dropped.Store(true)
				} else {
					time.Sleep(lookup)
				}
				return ctx.Err()
			}}
			require.NoError(t, w.base.Init(slog.New(slog.DiscardHandler)))
			w.base.Mu.Lock()
			w.Ping()
			w.base.Mu.UnlockAndRun()
			time.Sleep(6 * time.Second)
			require.Equal(t, wantDropped, dropped.Load(), lookup)
			time.Sleep(time.Hour) // for the lookups to end
		})
	}
}
