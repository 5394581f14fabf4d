package base

import (
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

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
		require.Eventually(t, func() bool { return blockedGoroutines() >= many }, time.Minute, time.Millisecond,
			"the goroutines do not block, or the tracebacks of %s say so in other words", runtime.Version())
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
