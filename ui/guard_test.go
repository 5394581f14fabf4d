package redislockui_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	redislockui "github.com/redislock/redislock/ui"
)

func TestPauseIsShownWithoutAnyCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, err := redislockui.New()
		require.NoError(t, err)
		another, _ := adaptertest.Guarded(t, time.Minute)
		another(redislock.WithObserver(page), redislock.WithPrefix("app:"))
		b := openPage(t, page, "")
		time.Sleep(20 * time.Second)
		require.NotNil(t, b.newest().Guard)
		require.InDelta(t, 40, b.newest().Guard.Left, 2)
		require.True(t, b.newest().Guard.AllKeys)
		time.Sleep(43 * time.Second)
		require.Nil(t, b.newest().Guard)
	})
}

// The event is an imitation of a try in a cluster or a quorum, where Redis has no key that tells of the pause.
func TestPauseIsKnownFromARefusedTry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, _ := observed(t)
		page.Observe(redislock.Event{Kind: redislock.EventFailed, At: time.Now(), Err: &redislock.Error{Err: &errs.Pause{Message: "paused", Left: time.Minute}}})
		time.Sleep(20 * time.Second)
		b := openPage(t, page, "")
		synctest.Wait()
		require.NotNil(t, b.newest().Guard)
		require.InDelta(t, 40, b.newest().Guard.Left, 1)
		require.False(t, b.newest().Guard.AllKeys)
		time.Sleep(42 * time.Second)
		require.Nil(t, b.newest().Guard)
	})
}
