package certmagiclock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	certmagiclock "github.com/redislock/redislock/adapters/certmagic"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

func TestNoMemoryIsKeptForReleasedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		storage := certmagiclock.Wrap(nil, locks.LockManager)
		adaptertest.RequireNothingKept(t, locks, "certmagic:name", func() (func(), error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return func() { _ = storage.Unlock(t.Context(), "name") }, storage.Lock(ctx, "name")
		}, func() int { return certmagiclock.Remembered(storage) })
	})
}
