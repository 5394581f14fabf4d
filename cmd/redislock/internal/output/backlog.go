//go:build unix

package output

import (
	"sync"
	"time"
)

const (
	// maxBacklog is how many writes may wait for a stream that nobody reads. Further ones are dropped.
	maxBacklog = 100

	// stalledAfter is how long a caller waits for its write, so that a line normally keeps its place among other output.
	stalledAfter = 50 * time.Millisecond
)

// A backlog does writes in order, on a goroutine of its own, so that a full pipe or a paused terminal does not block
// the holder of a lock.
type backlog struct {
	mu      sync.Mutex
	writes  []func()      // the first is in progress
	drained chan struct{} // closed when none is left; nil before the first
}

// add queues a write. It waits briefly for it, unless earlier ones are still waiting.
func (b *backlog) add(write func()) {
	b.mu.Lock()
	if len(b.writes) < maxBacklog {
		b.writes = append(b.writes, write)
	}
	if len(b.writes) > 1 {
		b.mu.Unlock()
		return
	}
	drained := make(chan struct{})
	b.drained = drained
	b.mu.Unlock()

	go b.drain()
	select {
	case <-drained:
	case <-time.After(stalledAfter):
	}
}

func (b *backlog) drain() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for ; len(b.writes) > 0; b.writes = b.writes[1:] {
		write := b.writes[0]
		b.mu.Unlock()
		write()
		b.mu.Lock()
	}
	close(b.drained)
}

// flush waits for all writes, however long they take.
func (b *backlog) flush() {
	b.mu.Lock()
	drained := b.drained
	b.mu.Unlock()
	if drained != nil {
		<-drained
	}
}
