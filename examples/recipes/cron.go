package main

import (
	"context"
	"log/slog"
	"time"

	"github.com/redislock/redislock"
)

// nightly is what the scheduler of each instance calls at the same time. One of them
// sends the report.
func nightly(ctx context.Context, locks redislock.Doer, send func(context.Context) error) {
	ran, err := locks.TryDo(ctx, "report", 10*time.Second, send,
		redislock.WithAutoRenew(time.Hour),    // for as long as it takes, but no longer than that
		redislock.WithMinHold(30*time.Second)) // the clocks of the instances differ by less
	if err != nil {
		slog.Error("report", "begun", ran, "err", err)
	}
}
