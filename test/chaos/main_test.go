package main

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// The shares together have every fault once, and each has some of every kind of site.
func TestShardsCoverEveryFaultOnce(t *testing.T) {
	const n = 6 // as in make check
	all := make(map[string]int)
	for k := range n {
		chosen, err := shareOf(faults(), string(rune('1'+k))+"/6")
		require.NoError(t, err)
		on := make(map[string]bool)
		for _, f := range chosen {
			all[f.name]++
			on[f.on] = true
		}
		require.Len(t, on, len(kinds))
	}
	require.Len(t, all, len(faults()), "names are unique")
	for name, times := range all {
		require.Equal(t, 1, times, name)
	}
	for _, wrong := range []string{"", "7/6", "0/6", "1"} {
		_, err := shareOf(faults(), wrong)
		require.Error(t, err, wrong)
	}
}

// A fault is on the kind of site that its name begins with.
func TestFaultNamesBeginWithTheirTopology(t *testing.T) {
	for _, f := range faults() {
		for _, kind := range kinds {
			if kind.prefix != "" && strings.HasPrefix(f.name, kind.prefix) {
				require.Equal(t, kind.kind, f.on, f.name)
			}
		}
	}
}

// A manager that is closed leaves no goroutine, in whatever package of the library it began.
func TestGoroutineCountCoversAllPackages(t *testing.T) {
	const ours = "github.com/redislock/redislock"
	for function, counts := range map[string]bool{
		ours + ".(*LockManager).Leaders(0xc000102000)":                         true,
		"created by " + ours + "/internal/lock.joins in goroutine":             true,
		ours + "/internal/pipeline.(*Server).Flush(0xc000102000)":              true,
		"created by " + ours + "/internal/pubsub.start":                        true,
		ours + "/internal/testsupport/redisserver.(*Server).wait(0xc00010200)": false,
		ours + "/test/chaos/history.(*Log).Add(0xc000102000)":                  false,
		"main.(*worker).watchOwnPulse(0xc000102000)":                           false,
	} {
		require.Equal(t, counts, isOfLibrary("goroutine 7 [select]:\n"+function+"\n\t/src/file.go:80 +0x1d"), function)
	}
}

// The count is read from tracebacks, whose form a later Go may change.
func TestGoroutineCountSeesAnOpenManager(t *testing.T) {
	manager, err := redislock.NewLockManager(redistest.Start(t).Client(nil))
	require.NoError(t, err)
	defer manager.Close()
	_, err = manager.Acquire(t.Context(), "key", time.Minute)
	require.NoError(t, err)
	require.Positive(t, goroutinesOfLibrary())
}
