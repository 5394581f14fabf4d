package gocronlock_test

import (
	"testing"
	"testing/synctest"
	"time"

	gocronlock "github.com/redislock/redislock/adapters/gocron"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

func TestNoMemoryIsKeptForReleasedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locker, err := gocronlock.NewLocker(locks.LockManager, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		adaptertest.RequireNothingKept(t, locks, "report", func() (func(), error) {
			held, err := locker.Lock(t.Context(), "report")
			return func() { _ = held.Unlock(t.Context()) }, err
		}, locker.Remembered)
	})
}
