package api

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// BenchmarkOutcome makes a call, and reads its error with the documented switch.
func BenchmarkOutcome(b *testing.B) {
	_, client := benchServer(b)
	managers := benchManagers(b, client, 2)
	m := managers[0]
	_, err := managers[1].Acquire(ctx, "taken", time.Hour)
	require.NoError(b, err)
	ended, cancel := context.WithCancel(ctx)
	cancel()
	distant, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	succeed := func(context.Context) error { return nil }
	errOwn := errors.New("the function has failed")
	for _, c := range []struct {
		name string
		want int
		call func() error
	}{
		{"free", 200, func() error { return m.Do(distant, "free", time.Minute, succeed) }},
		{"taken", 409, func() error { _, err := m.TryLock(ctx, "taken", time.Minute); return err }},
		{"taken, of two keys", 409, func() error { _, err := m.TryLockAll(ctx, []string{"free", "taken"}, time.Minute); return err }},
		{"skipped", 200, func() error { _, err := m.TryDo(ctx, "taken", time.Minute, succeed); return err }},
		{"cancelled", 500, func() error { return m.Do(ended, "free", time.Minute, succeed) }},
		{"function fails", 500, func() error { return m.Do(ctx, "free", time.Minute, func(context.Context) error { return errOwn }) }},
	} {
		b.Run(c.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if err := c.call(); statusOf(err) != c.want {
					b.Fatal(err)
				}
			}
		})
	}
}

func statusOf(err error) int {
	switch {
	case err == nil:
		return 200
	case errors.Is(err, redislock.ErrUnavailable):
		return 503
	case errors.Is(err, redislock.ErrNotAcquired):
		return 409
	}
	return 500
}
