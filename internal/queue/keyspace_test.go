package queue

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Redis reports each handover to every watcher of the key, which slows a long queue down to a few handovers in 20 ms.
// The watchers must stop watching even at that rate.
func TestKeyIsWatchedOnlyWhileQueueIsStalled(t *testing.T) {
	for apart, watched := range map[time.Duration]bool{time.Millisecond: false, watchDelay / 2: false, watchDelay: false, watchDelay + 1: true} {
		m, l := newOfflineBackend(t, "key")
		s, now := m.Servers[0], time.Now()
		m.Mu.Lock()
		m.watch(l.line)
		for i := range noiseLimit {
			s.events.countNoise(s.events.Channel(l.line.Key), now.Add(time.Duration(i)*apart))
		}
		l.line.stopTimer()
		watches := l.line.watched
		m.Mu.Unlock()
		require.Equal(t, watched, watches, "events that are %v apart", apart)
	}
}
