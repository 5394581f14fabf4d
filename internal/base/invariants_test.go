//go:build invariants

package base

import (
	"testing"

	"github.com/stretchr/testify/require"
)

type noHook struct{}

func (noHook) BeforeUnlock() {}

func TestAssertHeldFailsWithoutTheMutex(t *testing.T) {
	var m Monitor
	require.PanicsWithValue(t, "redislock: invariant violated: the caller holds the mutex", m.AssertHeld)
	m.Lock()
	require.NotPanics(t, m.AssertHeld)
}

func TestUnlockFailsWithDeferredWork(t *testing.T) {
	for _, deferWork := range []func(*Monitor){
		func(m *Monitor) { m.Later(func() {}) },
		func(m *Monitor) { m.AddUnlockHook(noHook{}) },
	} {
		var m Monitor
		m.Lock()
		deferWork(&m)
		require.PanicsWithValue(t, "redislock: invariant violated: code that defers work releases the mutex with UnlockAndRun", m.Unlock)
		require.NotPanics(t, m.UnlockAndRun)
	}
}

func TestChecksRunBeforeTheMutexIsReleased(t *testing.T) {
	var m Monitor
	runs := 0
	m.AddCheck(func() {
		m.AssertHeld()
		runs++
	})
	for _, release := range []func(){m.Unlock, m.UnlockAndRun} {
		m.Lock()
		release()
	}
	require.Equal(t, 2, runs)
}
