package redlock

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// This file exposes internal state to tests. Its methods take the mutex themselves.

// Remembered returns how many leases are registered by owner value.
func (be *Backend) Remembered() int {
	be.Mu.Lock()
	defer be.Mu.Unlock()
	return len(be.byValue)
}

// Idle reports whether nothing is kept for any lock, except for copies of requests that were answered already.
func (be *Backend) Idle() bool {
	be.Mu.Lock()
	defer be.Mu.Unlock()
	n := len(be.byValue) + be.Pending()
	be.Lines(func(ln *lock.Line) { n += ln.Length })
	for _, nd := range be.Servers {
		n += nd.Backlog() + nd.Unanswered(func(*op) bool { return true })
	}
	return n == 0
}

// ForgetContention drops the lines that are kept only because their keys were taken.
func (be *Backend) ForgetContention() {
	be.Mu.Lock()
	defer be.Mu.UnlockAndRun()
	for _, ln := range be.lines {
		be.dropIfIdle(ln, time.Now().Add(lock.ContentionMemory))
	}
}

// Hears returns how many nodes deliver the events of a key.
func (be *Backend) Hears(key string) int {
	be.Mu.Lock()
	defer be.Mu.Unlock()
	ln := be.lines[key]
	if ln == nil || ln.contest == nil {
		return 0
	}
	return be.reach(ln.contest).Events
}
