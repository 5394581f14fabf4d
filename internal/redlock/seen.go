package redlock

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// This file shows tests what users cannot see. Its methods take the mutex themselves.

// Remembered returns how many leases the backend can find by their names.
func (k *Backend) Remembered() int {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	return len(k.named)
}

// Idle reports whether nothing is kept for any lock, except for copies of requests that were answered already.
func (k *Backend) Idle() bool {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	n := len(k.named) + k.Pending()
	k.Lines(func(ln *lock.Line) { n += ln.Length })
	for _, s := range k.Servers {
		n += s.Backlog() + s.Unanswered(func(*op) bool { return true })
	}
	return n == 0
}

// ForgetContention drops the lines that are kept only because their keys were taken.
func (k *Backend) ForgetContention() {
	k.Mu.Lock()
	defer k.Exit()
	for _, ln := range k.lines {
		k.dropIfIdle(ln, time.Now().Add(lock.LineMemory))
	}
}

// Hears returns from how many nodes the events of a key arrive.
func (k *Backend) Hears(key string) int {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	ln := k.lines[key]
	if ln == nil || ln.contest == nil {
		return 0
	}
	return k.heard(ln.contest)
}
