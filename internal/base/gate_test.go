package base

import (
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// A burst of goroutines waits at its gate instead of at the mutex, and every goroutine gets the mutex eventually.
func TestBurstOfGoroutinesWaitsAtTheGate(t *testing.T) {
	var m Monitor
	for g, lock := range map[*gate]func(){&m.calls: m.Lock, &m.holders: m.LockAsHolder} {
		const many = maxMutexWaiters + 100
		var wg sync.WaitGroup
		served := 0
		m.LockFirst()
		for range many {
			wg.Go(func() {
				lock()
				defer m.Unlock()
				served++
			})
		}
		for blockedGoroutines() < many {
			runtime.Gosched()
		}
		require.EqualValues(t, many, g.waiting.Load())
		require.False(t, g.overflow.TryLock(), "the gate holds nobody back")
		m.Unlock()
		wg.Wait()
		require.Equal(t, many, served)
		require.Zero(t, g.waiting.Load())
		require.True(t, g.overflow.TryLock(), "the gate stays shut")
	}
}

// blockedGoroutines returns how many goroutines wait for a sync.Mutex.
func blockedGoroutines() int {
	stacks := make([]byte, 4<<20)
	return strings.Count(string(stacks[:runtime.Stack(stacks, true)]), " [sync.Mutex.Lock")
}
