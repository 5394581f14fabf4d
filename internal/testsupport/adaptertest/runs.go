package adaptertest

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Runs notes when a job has run.
type Runs struct {
	mu    sync.Mutex
	times []time.Time
}

// Note notes a run.
func (r *Runs) Note() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.times = append(r.times, time.Now())
}

// Job is Note for a scheduler that passes a context.
func (r *Runs) Job(context.Context) { r.Note() }

// Times returns when the job has run.
func (r *Runs) Times() []time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.times)
}

// Count returns how often the job has run.
func (r *Runs) Count() int { return len(r.Times()) }

// PerTick returns how often the job ran at each tick since begin.
func (r *Runs) PerTick(begin time.Time, interval time.Duration) map[int]int {
	count := make(map[int]int)
	for _, at := range r.Times() {
		count[int(at.Sub(begin).Round(interval)/interval)]++
	}
	return count
}

// OnceEach is what PerTick returns if the job ran once at each of n ticks.
func OnceEach(n int) map[int]int {
	count := make(map[int]int)
	for i := range n {
		count[i+1] = 1
	}
	return count
}
