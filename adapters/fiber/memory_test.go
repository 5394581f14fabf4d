package fiberlock_test

import (
	"crypto/sha256"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	fiberlock "github.com/redislock/redislock/adapters/fiber"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

func TestNoMemoryIsKeptForReleasedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locker := fiberlock.New(locks.LockManager, time.Second)
		adaptertest.RequireNothingKept(t, locks, fmt.Sprintf("idempotency:lock:%x", sha256.Sum256([]byte(key))), func() (func(), error) {
			return func() { _ = locker.Unlock(key) }, locker.Lock(key)
		}, func() int { return fiberlock.Remembered(locker) })
	})
}
