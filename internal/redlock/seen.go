package redlock

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// This file shows tests what users cannot see. Its methods take the mutex themselves.

// Remembered returns how many leases the backend can find by their names.
func (be *Backend) Remembered() int {
	be.Mu.Lock()
	defer be.Mu.Unlock()
	return len(be.named)
}

// Idle reports whether nothing is kept for any lock, except for copies of requests that were answered already.
func (be *Backend) Idle() bool {
	be.Mu.Lock()
	defer be.Mu.Unlock()
	n := len(be.named) + be.Pending()
	be.Lines(func(ln *lock.Line) { n += ln.Length })
	for _, nd := range be.Servers {
		n += nd.Backlog() + nd.Unanswered(func(*op) bool { return true })
	}
	return n == 0
}

// ForgetContention drops the lines that are kept only because their keys were taken.
func (be *Backend) ForgetContention() {
	be.Mu.Lock()
	defer be.Exit()
	for _, ln := range be.lines {
		be.dropIfIdle(ln, time.Now().Add(lock.LineMemory))
	}
}

// Hears returns from how many nodes the events of a key arrive.
func (be *Backend) Hears(key string) int {
	be.Mu.Lock()
	defer be.Mu.Unlock()
	ln := be.lines[key]
	if ln == nil || ln.contest == nil {
		return 0
	}
	return be.heard(ln.contest)
}
